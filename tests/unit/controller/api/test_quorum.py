"""A login without a quorum gets the remedy quickly, but waits while an election may be under way."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Any

import pytest

from clusters.apiserver import Served, login
from controller.api import messages, quorum
from controller.api.client.client import Client, NotNow
from controller.api.client.entries import Account, Entry
from controller.api.client.store import Store
from controller.api.dial import Pace
from controller.api.messages import RegisterParams, RPCError
from controller.api.quorum import NoQuorum
from fakes import jumping_loop
from fakes.fake_domain import UUID
from samples.statuses import typed

REMEDY = "revive controller 0, 1, or remove the units that are gone for good"
ELECTION = {"state": "serving", "cluster": {"health": "no-quorum", "advice": "revive controller 0"}}
LOST = {**ELECTION, "state": "waiting", "waits": [{"for": "leader", "remedy": REMEDY}]}
HEALTHY = {"state": "serving", "cluster": {"health": "healthy", "advice": ""}}


async def never() -> None:
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("status", "seconds", "remedy"), [(LOST, 0.25, REMEDY), (ELECTION, 2.0, "revive controller 0"), (HEALTHY, 10, None)]
)
def test_query_waits_according_to_the_quorum_status(status: dict[str, Any], seconds: float, remedy: str | None):
    async def story() -> None:
        async def told():
            return typed(status)

        loop = asyncio.get_running_loop()
        began = loop.time()
        with pytest.raises(TimeoutError if remedy is None else NoQuorum) as raised:
            async with asyncio.timeout(10):
                await quorum.await_query(never(), told)
        assert loop.time() - began == pytest.approx(seconds, abs=0.3)
        assert remedy is None or getattr(raised.value, "remedy", "") == remedy

    jumping_loop.run(story())


def test_client_without_quorum_gets_the_remedy_quickly(tmp_path: Path):
    async def play() -> None:
        served = Served(tmp_path)

        async def told():
            return typed(LOST)

        served.fakes.users.user = lambda _: never()  # type: ignore[method-assign, assignment, return-value]
        served.server.logins._status = told
        await served.start()
        silent = socket.create_server(("127.0.0.1", 0))  # The kernel answers; no process accepts.
        try:
            address = f"127.0.0.1:{silent.getsockname()[1]}"
            store = Store(tmp_path / "data")
            store.add("prod", Entry(UUID, (str(served.address), address), served.ca_cert), Account("admin", "pw"))
            async with asyncio.timeout(8):
                with pytest.raises(NotNow, match=f"the cluster has no quorum: {REMEDY}"):
                    await Client.connect(store, "prod", pace=Pace(0.1, 30.0, 60.0, retry=2.0))
            async with await served.connect() as connection:
                for asked in (
                    connection.login(login("user-admin")),
                    connection.call(
                        "Registration", 1, "Complete", RegisterParams(user="admin", secret="s", password="p")
                    ),
                ):
                    with pytest.raises(RPCError) as raised:
                        await asked
                    assert (raised.value.code, raised.value.info) == (messages.TRY_AGAIN, {"no-quorum": REMEDY})
        finally:
            silent.close()
            await served.stop()

    asyncio.run(play())
