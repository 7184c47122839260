"""How a real node handles large or slow statements."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from clusters.dqlite_nodes import Cluster, InProcess, Processes
from dbaccessor import errors
from dbaccessor.client.aio.batch_writer import Batch
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.workarounds import size_limits

TABLE = "CREATE TABLE t (n INTEGER NOT NULL PRIMARY KEY, b BLOB)"
# Each request is the number of a row, and its size in bytes.
SIZED_ROWS = Batch(
    write="INSERT INTO t SELECT value->>0, zeroblob(value->>1) FROM json_each(?)",
    ask="SELECT j.key, length(t.b) FROM json_each(?) AS j JOIN t ON t.n = j.value->>0",
)
MIB = 1 << 20


@pytest.fixture
def one(tmp_path: Path) -> Iterator[Processes]:
    """A node in a separate process, because the bugs here abort the process."""
    with contextlib.closing(Processes(tmp_path, 1)) as cluster:
        asyncio.run(cluster.grow())
        yield cluster


def play(cluster: Cluster, story: Callable[[Database], Awaitable[None]]) -> None:
    async def run() -> None:
        with contextlib.closing(Database(cluster, "data")) as database:
            await database.run(lambda tx: tx.execute(TABLE), deadline_seconds=30)
            await story(database)

    asyncio.run(run())


async def numbers(database: Database) -> list[object]:
    return [n for (n,) in (await database.read("SELECT n FROM t ORDER BY n")).rows]


def test_a_large_batch_that_breaks_a_constraint_fails_only_for_its_caller(one: Processes):
    async def story(database: Database) -> None:
        committer = database.group_commit(SIZED_ROWS)
        await committer.submit(9, 1)

        calls = (committer.submit(n, 2 * MIB) for n in (1, 2, 3, 9))
        *others, last = await asyncio.gather(*calls, return_exceptions=True)

        assert others == [(2 * MIB,)] * 3
        assert isinstance(last, errors.ConstraintFailed)
        assert await numbers(database) == [1, 2, 3, 9]

    play(one, story)


def test_a_commit_after_a_large_partial_rollback_is_in_the_log(one: Processes):
    async def story(database: Database) -> None:
        async with one.connect(0) as connection:
            await connection.open_database("data")
            for statement in (
                "BEGIN IMMEDIATE",
                "INSERT INTO t VALUES (1, NULL)",
                "SAVEPOINT before",
                f"INSERT INTO t VALUES (2, zeroblob({6 * MIB}))",
                "ROLLBACK TO before",
                "COMMIT",
            ):
                await connection.execute(statement)
            one.kill(0)
        one.start(0)

        assert await numbers(database) == [1]

    play(one, story)


@pytest.fixture
def limited(nodes: InProcess, monkeypatch: pytest.MonkeyPatch) -> InProcess:
    """A node in this process, on which a transaction may change 8 MiB."""
    monkeypatch.setattr(size_limits, "commit_bytes", 8 * MIB)
    nodes.found()
    return nodes


async def insert(database: Database, *rows: int, size: int) -> None:
    async def each(tx: Transaction) -> None:
        for n in rows:
            await tx.execute("INSERT INTO t VALUES (?, zeroblob(?))", (n, size))

    await database.run(each)


def test_a_transaction_that_is_too_large_is_refused_and_never_reaches_the_log(limited: InProcess):
    async def story(database: Database) -> None:
        before = disk_log.last_entry_on_disk(limited.directory(0))

        with pytest.raises(errors.Refused, match="too large to replicate") as refused:
            await insert(database, 1, 2, 3, size=3 * MIB)

        assert not isinstance(refused.value, errors.ConstraintFailed)
        assert disk_log.last_entry_on_disk(limited.directory(0)) == before
        await insert(database, 4, 5, size=3 * MIB)
        await insert(database, 6, 7, size=3 * MIB)
        assert await numbers(database) == [4, 5, 6, 7]

    play(limited, story)


# Its last row fails with another error, so only an early end can give "too large". A failing test must still end.
RUNAWAY = (
    "WITH RECURSIVE c(i) AS (SELECT 100 UNION ALL SELECT i + 1 FROM c LIMIT 12000)"
    " INSERT INTO t SELECT i, iif(i < 12099, zeroblob(1000), json('{')) FROM c"
)


@pytest.mark.parametrize(
    "runaway", [RUNAWAY, "UPDATE t SET b = iif(n < 3, randomblob(length(b)), json('{'))"], ids=["insert", "update"]
)
def test_a_runaway_write_is_rolled_back_as_soon_as_it_is_too_large(limited: InProcess, runaway: str):
    async def story(database: Database) -> None:
        for n in range(4):
            await insert(database, n, size=3 * MIB)

        for before in ("DELETE FROM t WHERE false", "INSERT INTO t VALUES (4, NULL)"):  # An empty commit, and another.
            await database.execute(before)
            with pytest.raises(errors.Refused, match="nothing was committed"):
                async with database.transaction() as tx:
                    await tx.execute("INSERT INTO t VALUES (5, NULL)")
                    with pytest.raises(errors.Refused, match="too large to replicate"):
                        async with tx.savepoint():
                            await tx.execute(runaway)

        await insert(database, 6, size=3 * MIB)
        limited.stop(0)
        limited.start(0)
        assert await numbers(database) == [0, 1, 2, 3, 4, 6]
        assert await database.scalar("PRAGMA integrity_check") == "ok"

    play(limited, story)


def test_open_connection_picks_up_a_raised_limit(limited: InProcess, monkeypatch: pytest.MonkeyPatch):
    async def story(database: Database) -> None:
        monkeypatch.setattr(size_limits, "commit_bytes", 16 * MIB)
        native.load().guards.apply_limits()

        async with database.transaction() as tx:
            await tx.execute("INSERT INTO t VALUES (1, zeroblob(?))", [9 * MIB])
            with pytest.raises(errors.Refused, match="malformed JSON"):
                async with tx.savepoint():
                    await tx.execute(RUNAWAY.replace("1000", "300"))

        limited.stop(0)
        limited.start(0)
        assert await numbers(database) == [1]
        assert await database.scalar("PRAGMA integrity_check") == "ok"

    play(limited, story)


def test_a_temporary_table_goes_to_disk_and_does_not_count(limited: InProcess):
    async def story(database: Database) -> None:
        async with database.transaction() as tx:
            await tx.execute("CREATE TEMP TABLE large AS SELECT zeroblob(?) AS b", [12 * MIB])
            await tx.execute("INSERT INTO t SELECT length(b), NULL FROM large")

        assert await numbers(database) == [12 * MIB]

    play(limited, story)


def test_a_full_database_refuses_to_grow(nodes: InProcess, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", 16 * 4096)

    async def story(database: Database) -> None:
        with pytest.raises(errors.Refused, match="not supported"):
            await database.read("PRAGMA max_page_count = 1000")
        with pytest.raises(errors.Refused, match="limited to 5 GiB, .*: delete rows"):
            for n in range(20):
                await insert(database, n, size=3000)

        assert await database.scalar("PRAGMA page_count") == 16
        await database.execute("DELETE FROM t WHERE n < 2")
        await insert(database, 99, size=3000)

    nodes.found()
    play(nodes, story)


def test_oversized_batch_fails_only_its_oversized_request(limited: InProcess):
    async def story(database: Database) -> None:
        committer = database.group_commit(SIZED_ROWS)

        calls = (committer.submit(n, size * MIB) for n, size in enumerate((9, 5, 5)))
        first, *others = await asyncio.gather(*calls, return_exceptions=True)

        assert isinstance(first, errors.Refused) and "too large to replicate" in str(first)
        assert others == [(5 * MIB,)] * 2
        assert await numbers(database) == [1, 2]

    play(limited, story)


@pytest.mark.parametrize("statement", ["DELETE FROM t", "DROP TABLE t"])
def test_emptying_a_table_is_a_small_transaction(limited: InProcess, statement: str):
    async def story(database: Database) -> None:
        for n in range(3):
            await insert(database, n, size=4 * MIB)

        await database.run(lambda tx: tx.execute(statement))

        ((free_pages,),) = (await database.read("PRAGMA freelist_count")).rows
        assert int(free_pages) * 4096 > size_limits.commit_bytes

    play(limited, story)
