"""A silent leader is abandoned once another node leads. A leader that is only slow is waited for."""

from __future__ import annotations

import asyncio

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.dqlite.protocol.wire import RequestType
from fakes import fake_node
from fakes.fake_node import SILENCE, FakeNode, PlayDatabase, hold_database, members

INSERT = "INSERT INTO t VALUES(1)"


async def insert(transaction: Transaction) -> None:
    await transaction.execute(INSERT)


class Deposed(FakeNode):
    """Finds this node as the leader at first, and the successor from then on."""

    def __init__(self, successor: FakeNode) -> None:
        super().__init__()
        self.successor: FakeNode | None = None
        self._next = successor

    async def to_leader(self, *, deadline: float) -> Connection:
        if self.successor is not None:
            return await self.successor.connect()
        self.successor = self._next
        return await super().to_leader(deadline=deadline)

    async def leader_name(self, *, deadline: float) -> str:
        return self._next.name


def play_with_a_frozen_leader(silent_at: str, play: PlayDatabase) -> None:
    async def run() -> None:
        async with FakeNode() as successor:
            successor.name = "controller-1-8"
            told = members((8, successor.name, 0))
            successor.script = lambda request: (
                told if request.type == RequestType.CLUSTER else fake_node.healthy_leader(request)
            )
            async with Deposed(successor) as frozen:
                frozen.script = lambda request: (
                    SILENCE if request.text == silent_at else fake_node.healthy_leader(request)
                )
                database = Database(frozen, "data")
                await play(successor, database)
                database.close()

    asyncio.run(run())


@pytest.mark.parametrize("silent_at", ["data", "BEGIN IMMEDIATE", INSERT])  # The first is the database's opening.
def test_silent_leader_is_abandoned_for_its_successor_before_the_deadline(
    silent_at: str, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("dbaccessor.dqlite.protocol.connection.SLOW_SECONDS", 0.05)

    async def play(successor: FakeNode, database: Database) -> None:
        async with asyncio.timeout(20):
            await database.run(insert, deadline_seconds=60)
        assert successor.statements == ["BEGIN IMMEDIATE", INSERT, "COMMIT"]

    play_with_a_frozen_leader(silent_at, play)


def test_commit_on_a_frozen_leader_is_indefinite_once_another_leads(
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr("dbaccessor.dqlite.protocol.connection.SLOW_SECONDS", 0.05)

    async def play(successor: FakeNode, database: Database) -> None:
        async with asyncio.timeout(20):
            with pytest.raises(errors.Indefinite):
                await database.run(insert, deadline_seconds=60)
        assert successor.statements == []

    play_with_a_frozen_leader("COMMIT", play)


def test_read_tries_only_one_pooled_connection_to_a_silent_leader(monkeypatch: pytest.MonkeyPatch):
    """Trying each pooled connection in turn would use up the deadline."""
    monkeypatch.setattr("dbaccessor.dqlite.protocol.connection.SLOW_SECONDS", 0.05)

    async def run() -> None:
        async with FakeNode() as successor:
            successor.name = "controller-1-8"
            async with Deposed(successor) as frozen:
                database = Database(frozen, "data")
                frozen._next = frozen
                async with database.transaction(read_only=True), database.transaction(read_only=True):
                    assert len(frozen.connections) == 2
                frozen._next = frozen.successor = successor
                frozen.script = lambda _: SILENCE
                frozen.asked.clear()
                async with asyncio.timeout(20):
                    rows = await database.read("SELECT n FROM t", consistency="leader", deadline_seconds=60)
                assert rows == Rows(("n",), ((1,),))
                assert frozen.statements == ["SELECT n FROM t"]
                assert [connection.usable for connection in frozen.connections] == [False, False]
                database.close()

    asyncio.run(run())


def test_silent_leader_found_by_one_database_is_skipped_by_others(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("dbaccessor.dqlite.protocol.connection.SLOW_SECONDS", 0.05)

    async def play(successor: FakeNode, database: Database) -> None:
        frozen = database._connector
        assert isinstance(frozen, Deposed)
        other = Database(frozen, "other")
        frozen._next = frozen
        for each in (database, other):
            await each.read("SELECT n FROM t", consistency="leader")
        frozen._next = frozen.successor = successor
        frozen.script = lambda _: SILENCE
        frozen.asked.clear()
        async with asyncio.timeout(20):
            for each in (database, other):
                await each.read("SELECT n FROM t", consistency="leader", deadline_seconds=60)
        assert len(frozen.statements) == 1
        other.close()

    play_with_a_frozen_leader("", play)


def test_repeatedly_slow_connection_has_one_monitor_task(monkeypatch: pytest.MonkeyPatch):
    """A committer sends its next request at once, so its connection always has one in flight."""
    monkeypatch.setattr(pool, "_ASK_PAUSE_SECONDS", 0.01)

    async def play(node: FakeNode, database: Database) -> None:
        await database.read("SELECT n FROM t")
        connections = database._readers
        connection = await connections.acquire(asyncio.get_running_loop().time() + 5)
        node.script = lambda _: SILENCE
        asking = asyncio.create_task(connection.query("SELECT n FROM t", deadline_seconds=60))
        for _ in range(5):
            await asyncio.sleep(0)
            connections._start_monitor(connection)
        assert len(connections._monitors) == 1
        asking.cancel()
        await asyncio.gather(asking, return_exceptions=True)
        async with asyncio.timeout(10):
            while connections._monitors:
                await asyncio.sleep(0.005)

    hold_database(play)


def test_a_leader_that_is_only_slow_is_waited_for(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("dbaccessor.dqlite.protocol.connection.SLOW_SECONDS", 0.02)
    monkeypatch.setattr(pool, "_ASK_PAUSE_SECONDS", 0.02)

    async def play(node: FakeNode, database: Database) -> None:
        node.script = lambda request: SILENCE if request.text == INSERT else fake_node.healthy_leader(request)
        with pytest.raises(errors.NotReady):
            await database.run(insert, deadline_seconds=0.5)
        # It was asked for again and again, found to lead, and left in peace.
        assert node.asked_who_leads > 3
        assert node.statements == ["BEGIN IMMEDIATE", INSERT]

    hold_database(play)
