"""Many commands that share a store log in to three API servers concurrently. All succeed, and no update is lost."""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path

import pytest

from clusters.apiserver import Served
from controller.api.client.entries import Account, Entry
from controller.api.client.store import ACCOUNTS, CONTROLLERS, COOKIES, LOCK, Store
from fakes.fake_domain import UUID, servers
from system import preloaded


@pytest.mark.parametrize("processes", [20, pytest.param(50, marks=pytest.mark.long)])
@pytest.mark.timeout(150)
def test_concurrent_logins_all_succeed_and_keep_the_store_intact(tmp_path: Path, processes: int):
    store = Store(tmp_path / "data")

    async def play() -> list[str]:
        first = Served(tmp_path)
        all_three = [first, *(Served(tmp_path, controller_id=str(n), like=first) for n in (1, 2))]
        async with contextlib.AsyncExitStack() as stack:
            for served in all_three:
                served.fakes.users.give("admin", "pw")
                await served.start()
                stack.push_async_callback(served.stop)
            addresses = [str(served.address) for served in all_three]
            for served in all_three:
                served.fakes.addresses.clients = servers(*[[a] for a in addresses])
            # What the login is to bring: the other two addresses. And another cluster that nobody may touch.
            store.add("prod", Entry(UUID, (addresses[0],), first.ca_cert), Account("admin", "pw"))
            store.add("other", Entry("uuid-other", ("10.0.0.1:17070",), first.ca_cert), Account("eve", "hers"))
            waiting, go = os.pipe()
            words = [str(store.directory)]
            told = [
                preloaded.Run("programs.login_once", words, preloaded.environment(), waiting) for _ in range(processes)
            ]
            os.close(waiting)
            os.close(go)
            ended = [await asyncio.to_thread(one.end, 100) for one in told]
            assert [one.stderr for one in ended if one.returncode] == []
            assert set(store.find("prod").entry.api_endpoints) == set(addresses)
            return [one.stdout for one in ended]

    said = asyncio.run(play())

    for line in said:
        first, connected = line.split()
        assert first == connected, "the last good address must accept all concurrent logins"
    assert store.find("prod").account == Account("admin", "pw")
    assert store.find("other").account == Account("eve", "hers")
    assert store.controllers().current == "other"
    assert {p.name for p in store.directory.iterdir()} == {CONTROLLERS, ACCOUNTS, LOCK, COOKIES}
