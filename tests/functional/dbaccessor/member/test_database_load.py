"""The leader counts each database's commits, lock waits and conflicts (engine/src/database_load.c)."""

import asyncio
import contextlib
import random
import sqlite3
import time
import uuid

import pytest
from prometheus_client.parser import text_string_to_metric_families

import dbaccessor
from clusters import served_members
from clusters.served_members import Served
from dbaccessor import errors
from dbaccessor.dqlite import native
from dbaccessor.dqlite.protocol import wire
from dbaccessor.standalone import settings
from dbaccessor.standalone.program import clusters
from system.http_requests import try_request

WRITE = "INSERT INTO t VALUES (random())"


class Database(contextlib.AsyncExitStack):
    """A new database on a node in this process. Its connections send requests without our client's logic."""

    def __init__(self, nodes):
        super().__init__()
        self._nodes = nodes
        self._name = uuid.uuid4().hex  # The totals belong to the process, which other tests share.

    async def connect(self):
        connection = await self.enter_async_context(self._nodes.connect(0, seconds=60))
        await connection.open_database(self._name)
        return connection

    @property
    def load(self):
        return native.load().guards.read_load([self._name]).databases[self._name]


def run(nodes, scenario):
    async def main():
        await nodes.grow(1)
        async with Database(nodes) as database:
            connection = await database.connect()
            await connection.execute("CREATE TABLE t (x UNIQUE)")
            await scenario(database, connection)

    asyncio.run(main())


async def send(connection, sql):
    """Return the error code of a statement, or 0."""
    try:
        if sql.startswith("SELECT"):
            await connection.query(sql)
        else:
            await connection.ask(wire.Request(wire.RequestType.EXEC_SQL, (0, sql)), wire.Result, 60, changes=True)
    except errors.DbAccessorError as error:
        return error.code
    return 0


def test_commits_are_those_that_change_a_sqlite_file(nodes, tmp_path):
    async def scenario(database, connection):
        file = database.enter_context(contextlib.closing(sqlite3.connect(tmp_path / "file", isolation_level=None)))
        file.execute("CREATE TABLE t (x UNIQUE)")
        choices = random.Random(1)
        for _ in range(300):
            x = choices.randrange(10)
            writes = (f"INSERT INTO t VALUES ({x})", f"DELETE FROM t WHERE x = {x}")
            sql = choices.choice((*writes, *writes, "SELECT * FROM t", "BEGIN IMMEDIATE", "COMMIT", "ROLLBACK"))
            with contextlib.suppress(sqlite3.Error):
                file.execute(sql).fetchall()
            await send(connection, sql)

        change_counter = int.from_bytes((tmp_path / "file").read_bytes()[24:28])
        assert database.load.commits == change_counter > 20
        assert database.load.commit_seconds > 0
        assert database.load[2:] == (0, 0, 0, 0)

    run(nodes, scenario)


def test_each_write_of_a_shared_commit_counts_and_has_waited(nodes):
    async def scenario(database, _):
        guards = native.load().guards
        shared_before = guards.count_commits()["shared"]
        connections = [await database.connect() for _ in range(8)]
        writes = 0
        deadline = time.monotonic() + 60
        while (shared := guards.count_commits()["shared"] - shared_before) == 0:
            assert time.monotonic() < deadline
            codes = await asyncio.gather(*(send(each, f"BEGIN IMMEDIATE; SHARE 0 {WRITE}") for each in connections))
            writes += codes.count(0)

        assert database.load.commits == 1 + writes
        assert database.load.waits >= shared // 2

    run(nodes, scenario)


def test_refused_writes_count_as_conflicts_by_reason(nodes):
    async def scenario(database, holder):
        other = await database.connect()
        await holder.execute("BEGIN IMMEDIATE")
        started = time.monotonic()
        assert await send(other, WRITE) == errors.BUSY
        assert 0.5 < database.load.wait_seconds <= time.monotonic() - started
        assert (database.load.waits, database.load.lock_conflicts, database.load.snapshot_conflicts) == (1, 1, 0)

        for connection, sql in ((other, "BEGIN"), (other, "SELECT * FROM t"), (holder, WRITE), (holder, "COMMIT")):
            assert await send(connection, sql) == 0
        assert await send(other, WRITE) == errors.BUSY_SNAPSHOT
        assert (database.load.commits, database.load.lock_conflicts, database.load.snapshot_conflicts) == (2, 1, 1)

    run(nodes, scenario)


def test_only_the_holder_of_the_write_lock_can_report_a_conflict(nodes):
    report = "SELECT ha_controller_count_conflict()"

    async def scenario(database, writer):
        reader = await database.connect()
        await reader.query("SELECT ha_controller_forbid_writes()")
        for connection in (reader, writer):
            await connection.query(report)
        await writer.execute("BEGIN IMMEDIATE")
        await reader.query(report)
        assert database.load.snapshot_conflicts == 0

        await writer.query(report)
        assert database.load.snapshot_conflicts == 1

    run(nodes, scenario)


def scrape(address):
    page = (try_request(f"http://{address}:17667/metrics", 30) or b"").decode()
    samples = (sample for family in text_string_to_metric_families(page) for sample in family.samples)
    return {(s.name.removeprefix("ha_controller_db_"), *s.labels.values()): s.value for s in samples}


def wait_for(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.2)


@pytest.mark.timeout(300)
def test_page_shows_a_programs_load_until_its_database_is_deleted(tmp_path):
    address = Served(tmp_path).addresses[0]
    directory = tmp_path / "member"
    variables = {"DBACCESSOR_METRICS_LISTEN": address, "DBACCESSOR_DATABASE": "shop"}
    with served_members.ready_member(directory, address, variables=variables):
        reader = dbaccessor.connect(directory, database="shop", like_sqlite3=True, isolation_level=None)
        writer = dbaccessor.connect(directory, database="shop", autocommit=True)
        writer.execute("CREATE TABLE t (x)")
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM t").fetchall()
        for _ in range(20):
            writer.execute(WRITE)
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            reader.execute(WRITE)
        reader.rollback()
        reader.executescript(f"BEGIN CONCURRENT; SELECT * FROM t; {WRITE}")
        writer.execute(WRITE)
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            reader.commit()
        reader.rollback()
        writer.execute("BEGIN IMMEDIATE")
        writer.execute(WRITE)

        wait_for(lambda: {("commit_seconds_count", "shop"), ("lock_held_seconds", "shop")} <= scrape(address).keys())
        page = scrape(address)
        assert page["commit_latency_seconds_bucket", "+Inf"] > page["commit_seconds_count", "shop"] > 20
        assert page["commit_latency_seconds_sum",] > page["commit_seconds_sum", "shop"] > 0
        assert page["conflicts_total", "shop", "snapshot"] == 2
        assert page["process_resident_memory_bytes",] > 1 << 20

        writer.rollback()
        clusters.get(settings.parse(directory, None, ())).delete("shop")
        wait_for(lambda: (page := scrape(address)) and not any("shop" in key for key in page))
