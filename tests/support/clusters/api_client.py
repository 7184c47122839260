"""Three API servers on fake services, and a client store that knows them, for tests of the API client."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from clusters.apiserver import Served
from controller.api.client.client import Client
from controller.api.client.entries import Account, Entry
from controller.api.client.store import Store
from controller.api.dial import Pace
from dbaccessor.epoch import Epoch
from fakes.fake_domain import UUID, servers

PACE = Pace(interval=2.0, attempt=3.0, total=9.0)


class Cluster:
    """Three controllers of one cluster, and a store that knows it as prod."""

    def __init__(self, root: Path) -> None:
        first = Served(root)
        self.all = [first, *(Served(root, controller_id=str(n), like=first) for n in (1, 2))]
        self.ca_cert = first.ca_cert
        self.store = Store(root / "data")

    async def start(self) -> None:
        for served in self.all:
            served.fakes.users.give("admin", "pw")
            await served.start()
        self.addresses = [str(served.address) for served in self.all]
        self.publish(self.addresses)

    def publish(self, addresses: list[str]) -> None:
        for served in self.all:
            served.fakes.addresses.clients = servers(*[[a] for a in addresses])

    def know(self, *endpoints: str, epoch: Epoch | None = None, password: str = "pw", ca_cert: str = "") -> None:
        entry = Entry(UUID, endpoints or tuple(self.addresses), ca_cert or self.ca_cert, epoch or Epoch(0, ""))
        self.store.add("prod", entry, Account("admin", password))

    def endpoints(self) -> list[str]:
        return list(self.store.find("prod").entry.api_endpoints)

    async def connect(self, **options: object) -> Client:
        return await Client.connect(self.store, "prod", pace=PACE, **options)  # type: ignore[arg-type]


@contextlib.asynccontextmanager
async def running(root: Path) -> AsyncIterator[Cluster]:
    cluster = Cluster(root)
    await cluster.start()
    try:
        yield cluster
    finally:
        for served in cluster.all:
            await served.stop()


def play(root: Path, story: Callable[[Cluster], Awaitable[None]]) -> None:
    async def run() -> None:
        async with running(root) as cluster:
            await story(cluster)

    asyncio.run(run())
