"""Group commit on real nodes, with concurrent committers on several controllers, and with leader crashes."""

from __future__ import annotations

import asyncio
import contextlib
import json

import pytest

import dbaccessor
from clusters.dqlite_nodes import InProcess, Processes
from dbaccessor import errors
from dbaccessor.client.aio.batch_writer import Batch, GroupCommit
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.sql import marks

ROWS = Batch(
    write="INSERT INTO t (k, v, n) SELECT value->>0, value->>1, 1 FROM json_each(?) WHERE true"
    " ON CONFLICT (k) DO UPDATE SET v = excluded.v, n = n + 1",
    ask="SELECT j.key, t.v, t.n FROM json_each(?) AS j JOIN t ON t.k = j.value->>0",
)
LEASES = Batch(
    write="INSERT INTO lease (name, holder, counter) SELECT value->>0, value->>1, value->>2 + 1 FROM json_each(?)"
    " WHERE true ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, counter = excluded.counter"
    " WHERE lease.counter = excluded.counter - 1",
    ask="SELECT j.key, l.holder, l.counter FROM json_each(?) AS j JOIN lease AS l ON l.name = j.value->>0",
    rising=True,
)
CHILDREN = Batch(
    write="INSERT INTO child (k, parent) SELECT value->>0, value->>1 FROM json_each(?)",
    ask="SELECT j.key, child.parent FROM json_each(?) AS j JOIN child ON child.k = j.value->>0",
)


async def create(database: Database) -> None:
    async def tables(tx: Transaction) -> None:
        await tx.execute("CREATE TABLE t (k TEXT NOT NULL PRIMARY KEY, v INTEGER NOT NULL CHECK (v >= 0), n INTEGER)")
        await tx.execute("CREATE TABLE lease (name TEXT NOT NULL PRIMARY KEY, holder TEXT, counter INTEGER NOT NULL)")

    await database.run(tables, deadline_seconds=30)


def test_bad_request_fails_no_other_request_of_its_batch(nodes: InProcess):
    async def play() -> None:
        await asyncio.to_thread(nodes.found)
        database = Database(nodes, "data")
        await create(database)
        committer = database.group_commit(ROWS)
        said = await asyncio.gather(
            *(committer.submit(f"k{n}", -1 if n in (3, 17) else n) for n in range(40)), return_exceptions=True
        )
        for n, outcome in enumerate(said):
            assert isinstance(outcome, errors.Refused) if n in (3, 17) else outcome == (n, 1)
        found = await database.read("SELECT count(*) FROM t")
        assert found.rows == ((38,),)
        database.close()

    asyncio.run(play())


def test_deferred_constraint_violation_fails_no_other_request(nodes: InProcess):
    """Only COMMIT reports a deferred constraint, and it leaves the transaction open."""

    async def tables(tx: Transaction) -> None:
        await tx.execute("CREATE TABLE parent (name TEXT NOT NULL PRIMARY KEY)")
        await tx.execute(
            "CREATE TABLE child (k TEXT NOT NULL PRIMARY KEY,"
            " parent TEXT NOT NULL REFERENCES parent DEFERRABLE INITIALLY DEFERRED)"
        )
        await tx.execute("INSERT INTO parent VALUES ('ok')")

    async def play() -> None:
        await asyncio.to_thread(nodes.found)
        database = Database(nodes, "data")
        await database.run(tables, deadline_seconds=30)
        committer = database.group_commit(CHILDREN)
        said = await asyncio.gather(
            *(committer.submit(k, v) for k, v in (("a", "ok"), ("b", "absent"), ("d", "ok"))), return_exceptions=True
        )
        assert said[0] == said[2] == ("ok",)
        assert isinstance(said[1], errors.Refused)
        # It is refused by itself as well, at once.
        with pytest.raises(errors.Refused, match="FOREIGN KEY"):
            await committer.submit("b", "absent")
        assert await committer.submit("e", "ok") == ("ok",)
        assert (await database.read("SELECT k FROM child ORDER BY k")).rows == (("a",), ("d",), ("e",))
        database.close()

    asyncio.run(play())


def test_batches_wait_for_an_open_transaction_and_stay_atomic(nodes: InProcess):
    async def play() -> None:
        await asyncio.to_thread(nodes.found)
        database, other = Database(nodes, "data"), Database(nodes, "data")
        await create(database)
        committer = other.group_commit(ROWS)
        async with database.transaction() as transaction:
            await transaction.execute("INSERT INTO t VALUES ('mine', 1, 1)")
            waiting = [asyncio.create_task(committer.submit(f"k{n}", n)) for n in range(10)]
            # Longer than the server's own busy timeout, so that BEGIN fails and the rest of the send must do nothing.
            await asyncio.sleep(1.5)
            assert (await transaction.query("SELECT count(*) FROM t")).rows == ((1,),)
            assert not any(task.done() for task in waiting)
        assert await asyncio.gather(*waiting) == [(n, 1) for n in range(10)]
        database.close()
        other.close()

    asyncio.run(play())


def test_batch_that_times_out_waiting_releases_the_lock(three: Processes):
    async def play() -> None:
        three.ids = {0: three.ids[0]}
        await three.grow()
        await three.wait_for_leader()
        database = Database(three, "data")
        await create(database)
        # The node sends the answer to `ask` in several parts, because it has more than 4 KiB.
        requests = json.dumps([[f"key {n} {'x' * 80}", n] for n in range(200)])
        async with three.connect(0) as late:
            await late.open_database("data")
            async with database.transaction() as transaction:
                await transaction.execute("INSERT INTO t VALUES ('mine', 1, 1)")
                with pytest.raises(errors.Indefinite):
                    await late.group(ROWS.write, ROWS.ask, requests, deadline_seconds=0.3)
        await database.run(lambda tx: tx.execute("INSERT INTO t VALUES ('next', 1, 1)"), deadline_seconds=5)
        database.close()

    asyncio.run(play())


@pytest.mark.parametrize("deaths", [1, pytest.param(10, marks=pytest.mark.long)])
def test_group_commit_outcomes_are_correct_while_leaders_die(three: Processes, deaths: int):
    async def play() -> None:
        await three.grow()
        await three.wait_for_roles(3, 0)
        databases = [Database(three, "data") for _ in range(3)]
        await create(databases[0])
        acknowledged: set[str] = set()
        refused: set[str] = set()
        doubtful: set[str] = set()
        stop = asyncio.Event()

        async def call(committer: GroupCommit, caller: str) -> None:
            number = 0
            while not stop.is_set():
                number += 1
                key = f"{caller}.{number}"
                try:
                    assert await committer.submit(key, number, deadline_seconds=3) == (number, 1)
                    acknowledged.add(key)
                except errors.Indefinite:
                    doubtful.add(key)
                except (errors.NotReady, errors.Refused):
                    refused.add(key)

        async def lease(committer: GroupCommit, holder: str) -> None:
            """Compete to increment one counter. A caller that is told that it won has incremented it by exactly one."""
            seen = 0
            while not stop.is_set():
                try:
                    row = await committer.submit("lease", holder, seen, deadline_seconds=3)
                except errors.DbAccessorError:
                    continue
                assert row is not None
                if row[0] == holder and row[1] == seen + 1:
                    granted.append(int(row[1]))
                seen = int(row[1])

        granted: list[int] = []
        async with asyncio.TaskGroup() as group:
            for which, database in enumerate(databases):
                rows, leases = database.group_commit(ROWS), database.group_commit(LEASES)
                for caller in range(10):
                    group.create_task(call(rows, f"{which}.{caller}"))
                group.create_task(lease(leases, f"holder {which}"))
            for _ in range(deaths):
                before = len(acknowledged)
                while len(acknowledged) < before + 300:
                    await asyncio.sleep(0.01)
                leader = await three.wait_for_leader()
                await asyncio.to_thread(three.kill, leader)
                await three.wait_for_leader(other_than=leader)
                await asyncio.to_thread(three.start, leader)
                await three.wait_for_roles(3, 0)
            stop.set()

        there = {str(k): n for k, n in (await databases[0].read("SELECT k, n FROM t")).rows}
        assert acknowledged <= there.keys()
        assert not refused & there.keys()
        assert there.keys() <= acknowledged | doubtful
        assert set(there.values()) == {1}
        assert len(acknowledged) > 300 * deaths
        # Nobody is granted what another was granted.
        assert len(granted) == len(set(granted))
        for database in databases:
            database.close()

    asyncio.run(play())


@pytest.mark.parametrize("ending", ["", "; -- The end", " /* open"])
def test_rows_that_a_failed_write_keeps_are_not_committed(empty, ending):
    write = f"INSERT INTO t SELECT value->>0 FROM json_each(?){ending}"

    async def play():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.execute("CREATE TABLE t (n)")
            await database.execute(
                "CREATE TRIGGER guard AFTER INSERT ON t WHEN new.n = 2 BEGIN SELECT RAISE(FAIL, 'no'); END"
            )
            committer = database.group_commit(Batch(write, "SELECT key FROM json_each(?)"))
            outcomes = await asyncio.gather(*map(committer.submit, (1, 2, 3)), return_exceptions=True)
            return [type(outcome) for outcome in outcomes], (await database.read("SELECT n FROM t")).rows

    assert asyncio.run(play()) == ([tuple, errors.ConstraintFailed, tuple], ((1,), (3,)))


def test_data_version_changes_with_each_batch_that_changes_a_row(empty, monkeypatch):
    monkeypatch.setattr(marks, "KEPT", 2)
    monkeypatch.setattr(marks, "_SURPLUS", 1)

    async def play(db: dbaccessor.dbapi.Connection) -> list[int]:
        async with await dbaccessor.connect_async(**empty) as database:
            await create(database)
            committer = database.group_commit(LEASES)
            versions = [db.execute("PRAGMA data_version").fetchone()[0]]
            for counter in (0, 1, 2, 99, 3, 4, 5, 6):
                await committer.submit("lease", "holder", counter)
                versions.append(db.execute("PRAGMA data_version").fetchone()[0])
            return versions

    with contextlib.closing(dbaccessor.connect(**empty, like_sqlite3=True)) as db:
        versions = asyncio.run(play(db))

        assert [version - versions[0] for version in versions] == [0, 1, 2, 3, 3, 4, 5, 6, 7]
        assert db.execute("SELECT count(*) FROM schema_commit_mark").fetchone()[0] <= 4
