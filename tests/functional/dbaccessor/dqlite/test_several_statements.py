"""A request with several statements means the same on every libdqlite. The engine runs them on one thread."""

import asyncio
import contextlib
import threading

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS, until
from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.udf_bindings import FUNCTIONS


@pytest.fixture(autouse=True)
def _own_functions(monkeypatch):
    monkeypatch.setattr(FUNCTIONS, "_defined", dict(FUNCTIONS._defined))
    monkeypatch.setattr(FUNCTIONS, "for_sqlite3", list(FUNCTIONS.for_sqlite3))


@contextlib.asynccontextmanager
async def opened(nodes):
    async with nodes.connect(await nodes.wait_for_leader(), DEADLINE_SECONDS) as connection:
        await connection.open_database("main")
        await connection.execute("CREATE TABLE IF NOT EXISTS t (x UNIQUE)")
        yield connection


async def send(connection, sql, *values):
    request = wire.Request(wire.RequestType.EXEC_SQL, (0, sql), values)
    return await connection.ask(request, wire.Result, None, changes=True)


async def stored(connection):
    return [x for (x,) in (await connection.query("SELECT x FROM t ORDER BY rowid")).rows]


@pytest.mark.parametrize("ending", ["", ";", "; -- the end"])
def test_each_statement_gets_its_own_values_and_the_last_one_is_counted(nodes, ending):
    sql = "BEGIN; CREATE TABLE u AS SELECT ? AS x;; INSERT INTO t SELECT x FROM u; INSERT INTO t VALUES (?), (?)"

    async def play():
        async with opened(nodes) as connection:
            assert await send(connection, sql + ending, "a", b"b", 3) == wire.Result(3, 2)
            assert await stored(connection) == ["a", b"b", 3]

    nodes.found()
    asyncio.run(play())


@pytest.mark.parametrize(
    ("failing", "message", "kept"),
    [
        ("INSERT INTO missing VALUES (1)", "no such table: missing", [1]),
        ("INSERT INTO t VALUES (1)", "UNIQUE constraint failed", [1]),
        ("INSERT OR ROLLBACK INTO t VALUES (1)", "UNIQUE constraint failed", []),
    ],
)
def test_a_request_stops_at_its_first_error(nodes, failing, message, kept):
    async def play():
        async with opened(nodes) as reader, opened(nodes) as writer:
            with pytest.raises(errors.Refused, match=message):
                await send(writer, f"BEGIN; INSERT INTO t VALUES (1); {failing}; INSERT INTO t VALUES (2); COMMIT")
            assert await stored(writer) == kept
            assert await stored(reader) == []

    nodes.found()
    asyncio.run(play())


def test_each_commit_of_a_request_gets_its_own_log_entry(nodes):
    insert = "INSERT INTO t VALUES (?)"
    sql = f"BEGIN; {insert}; COMMIT; {insert}; BEGIN; {insert}; ROLLBACK; SAVEPOINT s; {insert}; RELEASE s; {insert}"

    async def play():
        async with opened(nodes) as connection:
            before = disk_log.read(nodes.directory(0)).index
            await send(connection, sql, 1, 2, 3, 4, 5)
            assert disk_log.read(nodes.directory(0)).index == before + 4
        nodes.stop(0)
        nodes.start(0)
        async with opened(nodes) as connection:
            assert await stored(connection) == [1, 2, 4, 5]

    nodes.found()
    asyncio.run(play())


def test_the_statements_of_a_write_transaction_share_a_thread(nodes):
    FUNCTIONS.create_function("running_thread", 0, threading.get_native_id)

    async def play():
        async with opened(nodes) as connection:
            await send(connection, f"BEGIN IMMEDIATE; {'REPLACE INTO t VALUES (running_thread());' * 20} COMMIT")
            return await stored(connection)

    nodes.found()
    assert len(asyncio.run(play())) == 1


def test_no_statement_begins_after_the_leader_has_stepped_down(nodes):
    reached = []
    may_go_on = threading.Event()

    def hold(number):
        reached.append(number)
        may_go_on.wait(DEADLINE_SECONDS)
        return number

    async def is_held():
        return reached

    async def has_stepped_down():  # The node's loop then waits for the statement, and answers nothing.
        return await nodes.leader() is None

    async def play():
        await nodes.grow(3, latency_ms=50)
        await nodes.wait_for_equal_logs()
        async with opened(nodes) as connection:
            followers = nodes.running - {await nodes.leader()}
            sql = "BEGIN IMMEDIATE; INSERT INTO t VALUES (held_value(1)); INSERT INTO t VALUES (held_value(2)); COMMIT"
            sending = asyncio.create_task(send(connection, sql))
            await until(is_held, "the first insert")
            for follower in followers:
                nodes.stop(follower)
            await until(has_stepped_down, "the end of the leadership")
            may_go_on.set()
            with pytest.raises(errors.DbAccessorError):
                await sending
        for follower in followers:
            nodes.start(follower, latency_ms=50)
        async with opened(nodes) as connection:
            return await stored(connection)

    FUNCTIONS.create_function("held_value", 1, hold)
    assert asyncio.run(play()) == []
    assert reached == [1]
