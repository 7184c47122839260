"""The member limits value sizes, aborts slow reads, and unblocks a node that is waiting for a statement."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from clusters.dqlite_nodes import InProcess, until
from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.dqlite import native
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.workarounds import size_limits, wal_watch

MIB = 1 << 20
ENDLESS = "WITH RECURSIVE c(i) AS (SELECT count(*) FROM t UNION ALL SELECT i + 1 FROM c) SELECT max(i) FROM c"


@contextlib.asynccontextmanager
async def client(nodes: InProcess, *, writes: bool = False, database: str = "data") -> AsyncIterator[Connection]:
    """Connect to the leader. A writer creates the table `t`."""
    streams = await nodes.streams(await nodes.wait_for_leader())
    async with Connection(*streams, deadline_seconds=50) as connection:
        await connection.prepare(database, writes=writes, deadline_seconds=30)
        if writes:
            await connection.execute("CREATE TABLE IF NOT EXISTS t (b)")
        yield connection


def runs_a_statement() -> bool:
    return any(each.is_running for each in native.load().guards.clients())


@contextlib.asynccontextmanager
async def running(statement) -> AsyncIterator[asyncio.Task]:
    async def runs() -> bool:
        before = runs_a_statement()
        await asyncio.sleep(0.05)
        return before and runs_a_statement()

    task = asyncio.create_task(statement)
    try:
        await until(runs, "the start of the statement")
        yield task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def test_the_default_length_covers_every_stored_value_and_no_more(nodes: InProcess, monkeypatch):
    monkeypatch.setattr(size_limits, "MIN_DEFAULT_VALUE_BYTES", MIB)
    monkeypatch.setattr(size_limits, "is_alone", False)
    nodes.found()

    async def story() -> None:
        async with client(nodes) as early:
            size_limits.is_alone = True
            native.load().guards.apply_limits()
            async with client(nodes, writes=True) as writer:
                await writer.execute("INSERT INTO t VALUES (zeroblob(?))", (3 * MIB,))
            assert (await early.query("SELECT b FROM t")).scalar() == bytes(3 * MIB)
        size_limits.is_alone = False
        native.load().guards.apply_limits()
        async with client(nodes) as late:
            assert (await late.query("SELECT b FROM t")).scalar() == bytes(3 * MIB)
            with pytest.raises(errors.Refused, match=r"too big.*max-value-mib"):
                await late.query("SELECT length(hex(b)) FROM t")

    asyncio.run(story())


class Log:
    """A real `WalWatch` for which a log is huge at 1,200 frames. `reliefs` records its actions."""

    def __init__(self) -> None:
        self.reliefs: list[str] = []
        guards = native.load().guards
        self.watch = wal_watch.WalWatch(guards, lambda: True, self._hand_over, self._hand_over, self.reliefs.append)

    async def grow(self, writer: Connection) -> list[str]:
        await writer.execute("INSERT INTO t VALUES (zeroblob(400000))")
        await self.watch.poll()
        return self.reliefs

    async def is_emptied(self, writer: Connection) -> bool:
        await writer.execute("INSERT INTO t VALUES (1)")
        await self.watch.poll()
        return not self.watch.frames

    async def _hand_over(self):
        return "another"


@pytest.fixture
def log(nodes: InProcess, monkeypatch) -> Log:
    monkeypatch.setattr(wal_watch, "LONG_FRAMES", 200)
    monkeypatch.setattr(wal_watch, "HUGE_FRAMES", 1200)
    nodes.found()
    return Log()


def test_slow_query_is_aborted_at_a_huge_log_without_a_handover(nodes: InProcess, log: Log):
    async def story() -> None:
        async with client(nodes, writes=True) as writer, client(nodes) as reader, client(nodes) as idle:
            async with running(reader.query(ENDLESS)) as query:
                assert await until(lambda: log.grow(writer), "a relief") == ["reader"]
                assert log.watch.frames >= wal_watch.HUGE_FRAMES
                with pytest.raises(errors.Refused, match="the leader aborted this read"):
                    await query

            await until(lambda: log.is_emptied(writer), "a checkpoint")
            assert log.reliefs == ["reader"]
            assert (await idle.query("SELECT count(*) FROM t")).scalar()

    asyncio.run(story())


def test_aborted_transaction_reads_no_newer_data_and_other_databases_are_unaffected(nodes: InProcess, log: Log):
    async def story() -> None:
        async with client(nodes, writes=True) as writer, client(nodes) as reader, client(nodes, database="b") as other:
            for each in (reader, other):
                await each.execute("BEGIN")
                await each.query("SELECT count(*) FROM sqlite_schema")

            while not await log.grow(writer):
                assert (await reader.query("SELECT count(*) FROM t")).scalar() == 0

            await until(lambda: log.is_emptied(writer), "a checkpoint")
            assert log.reliefs == ["reader"]
            await other.execute("COMMIT")
            with pytest.raises(errors.Refused, match="the leader aborted this read"):
                await reader.query("SELECT count(*) FROM t")
            assert not reader.usable

    asyncio.run(story())


@pytest.mark.parametrize("doing", ["a query", "a query for all columns", "a query in a block", "nothing in a block"])
def test_aborted_read_reports_the_cause_and_is_not_retried(nodes: InProcess, log: Log, doing: str):
    async def read(database: Database, writer: Connection) -> None:
        if "block" not in doing:
            await outgrow(database.read(f"SELECT * FROM ({ENDLESS})" if "all" in doing else ENDLESS), writer)
            return
        async with database.transaction(read_only=True) as tx:
            await tx.query("SELECT count(*) FROM t")
            if "query" in doing:
                await outgrow(tx.query(ENDLESS), writer)
            await until(lambda: log.grow(writer), "a relief")
            await until(lambda: log.is_emptied(writer), "a checkpoint")

    async def outgrow(query, writer: Connection) -> None:
        async with running(query) as task:
            await until(lambda: log.grow(writer), "a relief")
            await task

    async def story() -> None:
        async with client(nodes, writes=True) as writer:
            with contextlib.closing(Database(nodes, "data")) as database:
                with pytest.raises(errors.Refused, match="the leader aborted this read"):
                    await read(database, writer)

                assert (await database.read("SELECT count(*) FROM t")).scalar()

    asyncio.run(story())


def test_many_short_reads_do_not_count_as_one_slow_read(nodes: InProcess, log: Log):
    async def story() -> None:
        async with client(nodes, writes=True) as writer, client(nodes) as reader:
            while not log.reliefs:
                await reader.execute("BEGIN")
                await reader.query("SELECT count(*) FROM t")
                await log.grow(writer)
                await reader.execute("COMMIT")

            assert log.reliefs == ["handover"]

    asyncio.run(story())


@pytest.mark.parametrize("writes", [False, True])
def test_slow_statement_is_interrupted_only_after_its_leader_steps_down(nodes: InProcess, writes: bool):
    async def story() -> None:
        await nodes.grow(3, latency_ms=30)
        await nodes.wait_for_equal_logs()
        leader = await nodes.wait_for_leader()
        down, stalled = nodes.running - {leader}
        async with client(nodes, writes=True), client(nodes, writes=writes) as slow:
            await slow.execute("BEGIN")
            async with running(slow.execute(f"INSERT INTO t {ENDLESS}") if writes else slow.query(ENDLESS)) as task:
                assert not task.done()

                nodes.stop(down)
                nodes.stop(stalled)
                assert (await asyncio.wait({task}, timeout=15))[0], "the statement has not ended"
                nodes.start(stalled, latency_ms=30)

                assert isinstance(task.exception(), errors.NotReady)
                await nodes.wait_for_leader()

    asyncio.run(story())
