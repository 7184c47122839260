"""Databases are created, used concurrently and deleted, on real nodes."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from clusters.embedded import FIRST, SECOND, OnHandles, PrecededDatabase, insert, on_one
from clusters.loopback import Cluster
from clusters.rows import retry_transaction
from dbaccessor import errors
from dbaccessor.accessor import DbAccessor
from dbaccessor.client.aio import shrinking
from dbaccessor.client.aio.database import Database, Transaction, allow_unlisted
from dbaccessor.schema import Patch
from dbaccessor.standalone.program import creation


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, 82) as made:
        yield made


def test_databases_are_created_listed_and_deleted_and_come_back_empty(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        assert await accessor.databases() == ("controller",)
        for _ in range(2):  # Idempotent: every controller does this at every start.
            assert await accessor.create_database("model-1", [FIRST, SECOND]) == ()
        assert await accessor.databases() == ("controller", "model-1")

        async def fill(tx: Transaction) -> None:
            await tx.execute("INSERT INTO parent VALUES (1, 'one'), (2, 'two')")
            await tx.execute("INSERT INTO child VALUES (1, NULL), (2, 1)")
            await tx.execute("CREATE TRIGGER g AFTER DELETE ON parent BEGIN INSERT INTO parent VALUES (9, ''); END")
            await tx.execute('CREATE TABLE "odd ""name" (x REFERENCES parent (a))')
            await tx.execute('INSERT INTO "odd ""name" VALUES (1)')
            await tx.execute("CREATE TABLE counted (n INTEGER PRIMARY KEY AUTOINCREMENT)")
            await tx.execute("INSERT INTO counted DEFAULT VALUES")
            await tx.execute("CREATE TABLE keyed (k TEXT PRIMARY KEY, p REFERENCES parent (a)) WITHOUT ROWID")
            await tx.execute("INSERT INTO keyed VALUES ('k', 1)")
            await tx.execute("CREATE TABLE named (rowid TEXT, a)")
            await tx.execute("INSERT INTO named VALUES (NULL, 1), ('same', 2), ('same', 3)")
            await tx.execute("CREATE VIRTUAL TABLE words USING fts5(body)")
            await tx.execute("INSERT INTO words VALUES ('the quick fox')")

        await accessor.database("model-1").run(fill)
        handle = accessor.database("model-1")
        await accessor.delete_database("model-1")
        await accessor.delete_database("model-1")
        assert await accessor.databases() == ("controller",)
        with pytest.raises(errors.NotReady, match="closed"):
            await handle.read("SELECT 1")
        with pytest.raises(errors.Refused, match="no database"):
            await accessor.database("model-1").read("SELECT 1")

        await accessor.create_database("model-1", [FIRST])
        assert (await accessor.database("model-1").read("SELECT count(*) FROM parent")).rows == ((0,),)
        names = await accessor.database("model-1").read("SELECT name FROM sqlite_schema WHERE name IN ('child', 'v')")
        assert names.rows == ()

    on_one(cluster, play)


def test_create_database_does_not_reopen_a_complete_database(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        databases = accessor._running.databases
        await accessor.create_database("m", [FIRST])
        requests = databases._counts["m"].attempts
        assert await accessor.create_database("m", [FIRST]) == ()
        assert databases._counts["m"].attempts == requests

        # After a restore, the database may be older than its row in the list.
        databases._epoch = lambda: "the next epoch"
        assert await accessor.create_database("m", [FIRST]) == ()
        assert databases._counts["m"].attempts > requests
        assert await accessor.create_database("m", [FIRST, SECOND]) == ()
        assert (await accessor.database("m").read("SELECT count(*) FROM child")).rows == ((0,),)

    on_one(cluster, play)


def test_call_waiting_on_the_same_database_ends_at_its_deadline(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        making = asyncio.create_task(accessor.create_database("m", [FIRST]))
        await asyncio.sleep(0)
        for operation in (accessor.create_database, accessor.delete_database):
            with pytest.raises(errors.NotReady, match="another call"):
                await operation("m", deadline_seconds=0)
        assert await making == ()

    on_one(cluster, play)


def test_creating_or_deleting_a_database_leaks_no_connection(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        handles = (
            accessor._running.databases._unlisted
        )  # Each may keep connections to the leader, which serves so many only.
        for n in range(3):
            await accessor.create_database(f"m{n}", [FIRST])
            assert handles.keys() == {"controller"}
        await asyncio.gather(
            *(accessor.create_database("m0", [FIRST]) for _ in range(3)),
            accessor.create_database("m1", [FIRST]),
            *(accessor.delete_database("m2") for _ in range(2)),
        )
        assert handles.keys() == {"controller"}
        await insert(accessor, "m0", 1)

    on_one(cluster, play)


def test_interrupted_deletion_is_completed_before_the_name_is_reused(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m", [FIRST])
        await insert(accessor, "m", 1)

        async def only_the_row(tx: Transaction) -> None:
            await tx.execute("DELETE FROM namespace_list WHERE namespace = 'm'")

        await accessor.database("controller").run(only_the_row)
        await accessor.create_database("m", [FIRST])
        assert (await accessor.database("m").read("SELECT count(*) FROM parent")).rows == ((0,),)

    on_one(cluster, play)


@pytest.mark.parametrize(
    "name", ["controller", "", ":memory:", "../x", "A", "x" * 64, "-x", "a\0b", "m-wal", "m-journal"]
)
def test_invalid_database_names_are_refused(cluster: Cluster, name: str):
    async def play(accessor: DbAccessor) -> None:
        for operation in (accessor.create_database, accessor.delete_database):
            with pytest.raises(errors.Refused):
                await operation(name)

    on_one(cluster, play)


def test_a_deletion_that_was_interrupted_is_completed_by_the_next(cluster: Cluster):
    """The caller is killed after the row is deleted, and before the content is."""

    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m", [FIRST])
        for number in range(20):
            await insert(accessor, "m", number)
        database = accessor._running.databases.unlisted("m")

        class Killed(OnHandles):
            async def _clear(self, *_: object) -> None:
                raise ConnectionError("its caller is killed here")

        with pytest.raises(ConnectionError):
            await Killed(lambda n: database if n == "m" else accessor.database(n)).delete("m")
        assert await accessor.databases() == ("controller",)
        assert (await database.read("SELECT count(*) FROM sqlite_schema")).rows != ((0,),)

        await accessor.delete_database("m")

        left_over = await accessor._running.databases.unlisted("m").read("SELECT count(*) FROM sqlite_schema")
        assert left_over.rows == ((0,),)
        await accessor.delete_database("m")

    on_one(cluster, play)


@pytest.mark.parametrize("is_listed", [False, True])
def test_completing_a_deletion_spares_a_database_recreated_meanwhile(cluster: Cluster, is_listed: bool):
    async def play(accessor: DbAccessor) -> None:
        if is_listed:
            await accessor.create_database("m")

        async def made_by_somebody_else() -> None:
            await accessor.delete_database("m")
            await accessor.create_database("m", [FIRST])
            await insert(accessor, "m", 1)

        database = accessor._running.databases._open("m")
        overtaken = PrecededDatabase(database, made_by_somebody_else)
        await OnHandles(lambda n: cast(Any, overtaken) if n == "m" else accessor.database(n)).delete("m")

        database.close()
        assert overtaken.overtaken
        assert (await accessor.database("m").read("SELECT a FROM parent")).rows == ((1,),)

    on_one(cluster, play)


@pytest.mark.long
def test_deleting_a_large_database_causes_no_leader_change(cluster: Cluster):
    large = Patch(1, "0001-large.sql", ("CREATE TABLE large (n INTEGER NOT NULL PRIMARY KEY, pad BLOB)",))

    async def changes_of_leader() -> int:
        databases = {
            name: Database(cluster.connector(0, 1, 2), name, gate=allow_unlisted) for name in ("controller", "large")
        }
        namespaces = OnHandles(databases.__getitem__)
        await namespaces.create("large", [large])

        async def fill(tx: Transaction) -> None:
            await tx.execute(
                "INSERT INTO large (pad) WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT 1000)"
                " SELECT zeroblob(2000) FROM s"
            )

        for _ in range(35):
            await retry_transaction(databases["large"], fill)
        before = cluster.status(0)["leader-changes"]
        await namespaces.delete("large")
        for database in databases.values():
            database.close()
        return int(cluster.status(0)["leader-changes"] - before)

    cluster.form(3)
    # A machine that is too busy changes its leader for less.
    assert 0 in (asyncio.run(changes_of_leader()) for _ in range(3))


def test_a_long_transaction_in_one_database_blocks_no_other(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        for name in ("one", "two"):
            await accessor.create_database(name, [FIRST])
        async with accessor.database("one").transaction() as stuck:
            await stuck.execute("INSERT INTO parent VALUES (1, 'x')")
            with pytest.raises(errors.NotReady):
                await accessor.database("one").run(lambda tx: tx.query("SELECT 1"), deadline_seconds=0.3)
            for number in range(20):
                async with asyncio.timeout(5):
                    await insert(accessor, "two", number)
                    await accessor.database("one").read("SELECT count(*) FROM parent")
        assert (await accessor.database("one").read("SELECT count(*) FROM parent")).rows == ((1,),)

    on_one(cluster, play)


def test_database_is_created_only_if_provided_check_passes(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        namespaces = OnHandles(accessor.database)

        async def provided(tx: Transaction) -> None:
            if not (await tx.query("SELECT 1 FROM controller_config WHERE \"key\" = 'wanted'")).rows:
                raise errors.Refused("nobody wants it")

        async def want(tx: Transaction) -> None:
            await tx.execute("INSERT INTO controller_config (\"key\", value) VALUES ('wanted', 'yes')")

        with pytest.raises(errors.Refused, match="nobody wants it"):
            await namespaces.create("m", [FIRST], provided=provided)
        assert await accessor.databases() == ("controller",)
        await accessor.database("controller").run(want)
        await namespaces.create("m", [FIRST], provided=provided)
        assert await accessor.databases() == ("controller", "m")

    on_one(cluster, play)


def test_an_interrupted_creation_is_completed_or_deleted_whole(cluster: Cluster, monkeypatch: pytest.MonkeyPatch):
    own_tables = {"schema_incarnation", "schema_patch", "schema_needs"}

    async def time_out(*_: object) -> None:
        raise errors.NotReady("the time is up")

    async def play(accessor: DbAccessor) -> None:
        databases = accessor._running.databases

        async def interrupt(call: Any, name: str, step: str) -> None:
            with monkeypatch.context() as patch, pytest.raises(errors.NotReady, match="the time is up"):
                patch.setattr(databases, step, time_out)
                await call(name)

        async def tables(name: str) -> set[object]:
            found = await databases.unlisted(name).read("SELECT name FROM sqlite_schema WHERE type = 'table'")
            return {table for (table,) in found.rows} - {"schema_commit_mark"}

        async def connect(name: str) -> set[object]:
            await creation.attempt(cast(Any, None), databases, name, 1, asyncio.get_running_loop().time() + 30)
            return await tables(name)

        for name in ("used", "deleted", "reborn", "reborn-deleted", "reborn-in-0.4.0"):
            await interrupt(databases.create, name, "_build")
            await databases.unlisted(name).execute("CREATE TABLE t (x)")
            if name.startswith("reborn"):
                await interrupt(databases.delete, name, "_clear")
                await interrupt(databases.create, name, "_build")
        as_released = "UPDATE namespace_list SET complete = '' WHERE namespace = 'reborn-in-0.4.0'"
        await databases.database("controller").execute(as_released)

        assert await connect("used") == {*own_tables, "t"}
        assert await connect("reborn") == own_tables
        assert "t" in await connect("reborn-in-0.4.0")
        for name in ("deleted", "reborn-deleted"):
            await databases.delete(name)
            assert await tables(name) == set()

    on_one(cluster, play)


def test_deleting_a_database_frees_its_pages(cluster: Cluster):
    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m")
        await accessor.database("m").executescript(
            "CREATE TABLE t (n INTEGER PRIMARY KEY AUTOINCREMENT, x); INSERT INTO t VALUES (1, zeroblob(1e6)); ANALYZE"
        )

        await accessor.delete_database("m")

        assert await accessor._running.databases.unlisted("m").scalar("PRAGMA page_count") == 1

    on_one(cluster, play)


@pytest.mark.parametrize("looked_empty", [False, True])
def test_a_late_shrink_keeps_the_rowids_of_a_recreated_database(cluster: Cluster, monkeypatch, looked_empty):
    if looked_empty:
        monkeypatch.setattr(shrinking, "_IS_NEEDED", "SELECT 1")

    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m")
        await accessor.database("m").executescript(
            "CREATE TABLE t (x); INSERT INTO t VALUES (zeroblob(1e5)), (2); DELETE FROM t WHERE rowid = 1"
        )

        assert await shrinking.shrink(accessor._running.databases.connector, "m")

        assert (await accessor.database("m").scalar("PRAGMA freelist_count") == 0) == looked_empty
        assert await accessor.database("m").scalar("SELECT rowid FROM t") == 2

    on_one(cluster, play)
