"""The published lists of addresses, and their watchers."""

from __future__ import annotations

import asyncio

import pytest

from clusters.apiserver import until
from controller.api.messages import RPCError
from controller.api.scopes import HostPort
from controller.domain.addresses import tables
from controller.domain.addresses.published import PublishedAddresses, Watcher
from controller.domain.addresses.tables import Published
from dbaccessor import errors
from fakes.sqlite_database import CONTROLLER, SqliteDatabase


@pytest.fixture(autouse=True)
def short_looks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("controller.domain.addresses.published._POLL_SECONDS", 0.01)


class Cluster:
    """Two listening controllers, with address lists that the test publishes."""

    def __init__(self) -> None:
        self.database = SqliteDatabase(*CONTROLLER)
        for number in ("0", "1"):
            self.database.sqlite.execute(
                "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation)"
                " VALUES (?, ?, ?, ?, 1)",
                (number, f"7{number}", f"controller-{number}-7{number}", f"10.0.0.{number}"),
            )
        self.addresses = PublishedAddresses(self.database, 17070)

    async def publish(self, audience: str, revision: int, *hosts: str) -> None:
        servers = {str(n): (HostPort(host, 17071),) for n, host in enumerate(hosts)}
        await self.database.run(lambda tx: tables.publish(tx, audience, Published(servers, revision)))


def test_unpublished_lists_fall_back_to_bind_addresses():
    async def play() -> None:
        cluster = Cluster()
        found = await cluster.addresses.for_clients()
        assert [[str(a) for a in group] for group in found] == [["10.0.0.0:17070"], ["10.0.0.1:17070"]]
        assert found == await cluster.addresses.for_agents()

    asyncio.run(play())


def test_each_audience_gets_its_list_with_types_and_scopes():
    async def play() -> None:
        cluster = Cluster()
        await cluster.publish(tables.AGENTS, 1, "10.0.0.1")
        await cluster.publish(tables.CLIENTS, 1, "8.8.8.8", "fd00::1")
        ((agents,),) = await cluster.addresses.for_agents()
        ((first,), (second,)) = await cluster.addresses.for_clients()
        assert (agents.host, agents.port, agents.scope) == ("10.0.0.1", 17071, "local-cloud")
        assert (first.scope, first.type) == ("public", "ipv4")
        assert (second.scope, second.type) == ("local-cloud", "ipv6")

    asyncio.run(play())


def test_watcher_wakes_only_for_the_agents_list(recwarn: pytest.WarningsRecorder):
    async def play() -> None:
        cluster = Cluster()
        await cluster.publish(tables.AGENTS, 1, "10.0.0.1")
        running = asyncio.create_task(cluster.addresses.run())
        watcher = cluster.addresses.watch()
        async with asyncio.timeout(5):
            await watcher.next()  # The first poll may wake every watcher.
        waiting = asyncio.create_task(watcher.next())
        await cluster.publish(tables.CLIENTS, 5, "10.0.0.9")
        cluster.database.trouble = errors.NotReady("no leader")
        await asyncio.sleep(0.1)
        assert not waiting.done()
        await cluster.publish(tables.AGENTS, 2, "10.0.0.2")
        async with asyncio.timeout(5):
            await waiting
        watcher.stop()
        running.cancel()

    asyncio.run(play())


def test_changed_notes_are_read_without_waking_watchers():
    async def play() -> None:
        cluster = Cluster()
        await cluster.publish(tables.AGENTS, 1, "10.0.0.1")
        running = asyncio.create_task(cluster.addresses.run())
        watcher = cluster.addresses.watch()
        async with asyncio.timeout(5):
            await watcher.next()
        waiting = asyncio.create_task(watcher.next())
        published = Published({"0": (HostPort("10.0.0.1", 17071),)}, 1, ("controller 0 has none there",))
        await cluster.database.run(lambda tx: tables.publish(tx, tables.AGENTS, published))
        await until(lambda: cluster.addresses.notes == published.notes, "the notes")
        assert not waiting.done()
        watcher.stop()
        running.cancel()
        await asyncio.gather(waiting, running, return_exceptions=True)

    asyncio.run(play())


def test_stopped_watcher_fails_its_waiter_and_unregisters():
    async def play() -> None:
        watchers: set[Watcher] = set()
        watcher, other = Watcher(watchers), Watcher(watchers)
        waiting = asyncio.create_task(watcher.next())
        await asyncio.sleep(0)
        watcher.stop()
        with pytest.raises(RPCError, match="stopped"):
            await waiting
        other.stop()
        assert not watchers

    asyncio.run(play())


def test_controller_is_announced_only_after_it_has_reported_its_addresses(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controller.domain.addresses.published._FETCH_SECONDS", 0)

    async def play() -> None:
        cluster = Cluster()
        assert cluster.addresses.has_announced(["0", "1"]), "there is no agent to wait for"
        cluster.addresses.watch()
        await cluster.publish(tables.AGENTS, 1, "10.0.0.0", "10.0.0.1")
        await cluster.database.run(lambda tx: tables.report(tx, "0", ["10.0.0.0"], 17071))
        running = asyncio.create_task(cluster.addresses.run())

        await until(lambda: cluster.addresses.has_announced(["0"]), "the first controller")
        assert not cluster.addresses.has_announced(["0", "1"])
        await cluster.database.run(lambda tx: tables.report(tx, "1", ["10.0.0.1"], 17071))
        await until(lambda: cluster.addresses.has_announced(["0", "1"]), "both controllers")
        running.cancel()

    asyncio.run(play())
