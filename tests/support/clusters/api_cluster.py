"""A cluster of real controllers (loopback.py), as an API client sees it."""

from __future__ import annotations

import asyncio
from typing import Any

from clusters.loopback import Cluster
from controller.api import connection, messages, registration
from controller.api.connection import Connection
from controller.api.messages import LoginParams, RegisterParams
from controller.api.registration import Registration
from controller.api.scopes import HostPort

PORT = 17070


def form(cluster: Cluster, count: int) -> None:
    """Start the controllers and wait until their APIs respond."""
    cluster.form(count)
    cluster.wait(lambda: all(api(cluster, n).get("listening") for n in range(count)), "the API is served")


def api(cluster: Cluster, n: int) -> dict[str, Any]:
    """Return the API server's entry in the dependency engine's report."""
    report = cluster.request(n, "GET", "/report")[1]["manifolds"]["api-server"]
    found: dict[str, Any] = report.get("report") or {}
    return found


def opened(cluster: Cluster, n: int, user: str = "admin") -> Registration:
    status, answer = cluster.request(n, "POST", "/registration", document={"user": user})
    assert status == 200, answer
    return registration.parse(answer["registration"])


async def dial(cluster: Cluster, n: int, ca_cert: str) -> Connection:
    async with asyncio.timeout(10):
        return await connection.connect(HostPort(cluster.address(n), PORT), connection.client_context(ca_cert))


async def register(cluster: Cluster, n: int, told: Registration, password: str) -> None:
    async with await dial(cluster, n, told.ca_cert) as made:
        asked = RegisterParams(user=told.user, secret=told.secret, password=password)
        await made.call("Registration", 1, "Complete", asked)


async def log_in(
    cluster: Cluster, n: int, told: Registration, password: str
) -> tuple[Connection, messages.LoginResult]:
    made = await dial(cluster, n, told.ca_cert)
    return made, await made.login(LoginParams(auth_tag=f"user-{told.user}", credentials=password))
