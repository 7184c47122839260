"""Concurrent autocommit statements from threads and tasks, on a real member.

tests/functional/dbaccessor/dqlite/test_sharing_leader.py tests the leader's side.
"""

import asyncio
import contextlib
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.client import write_window
from dbaccessor.client.aio import shared_write
from dbaccessor.client.core import marking
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network import local_writers
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose

ADD = "UPDATE counter SET n = n + 1"
ENDLESS = "UPDATE counter SET n = (WITH RECURSIVE r(x) AS (VALUES (1) UNION ALL SELECT x FROM r) SELECT max(x) FROM r)"
BROKEN = (errors.ConstraintFailed, dbapi.IntegrityError)


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as made:
        made.executescript("CREATE TABLE counter (n); INSERT INTO counter VALUES (0); CREATE TABLE t (x UNIQUE)")
        yield made


@pytest.fixture
def senders(monkeypatch):
    """The connection of each request for a shared commit."""
    connections = []
    for driver in (SyncConnection, Connection):

        def send(connection, data, send=driver.send):
            send(connection, data)
            if b"SHARE" in data:
                connections.append(connection)

        monkeypatch.setattr(driver, "send", send)
    return connections


def wait_until(fact):
    deadline = time.monotonic() + 30
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.002)


@contextlib.contextmanager
def in_threads(arguments):
    def run(sql):
        with contextlib.closing(dbaccessor.connect(**arguments, autocommit=True, foreign_keys=True)) as own:
            cursor = own.execute(sql)
            return cursor.rowcount, cursor.lastrowid or None, cursor.fetchall()

    with ThreadPoolExecutor(4 * write_window.MAX_WRITES) as threads:
        yield lambda sql: threads.submit(run, sql)


@contextlib.contextmanager
def in_tasks(arguments):
    async def run(sql):
        result = await database.execute(sql)
        return result.rows_affected, result.last_insert_id, list(result.returned.rows)

    async def close():
        database.close()

    with contextlib.closing(asyncio.new_event_loop()) as loop, ThreadPoolExecutor(1) as thread:
        thread.submit(loop.run_forever)
        try:
            database = asyncio.run_coroutine_threadsafe(dbaccessor.connect_async(**arguments), loop).result(30)
            yield lambda sql: asyncio.run_coroutine_threadsafe(run(sql), loop)
            asyncio.run_coroutine_threadsafe(close(), loop).result(30)
            asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01), loop).result(30)
        finally:
            loop.call_soon_threadsafe(loop.stop)


@pytest.fixture(params=[in_threads, in_tasks])
def start(request, empty, db):
    """Start a statement, and return the future of its count, rowid and rows."""
    with request.param(empty) as starter:
        yield starter


@pytest.fixture
def together(db, start, senders):
    """Queue the statements for the write lock in this order. Return each one's error or result."""

    def run(*script):
        calls = []
        with db.transaction():
            db.execute("SELECT 1")
            for sql in script:
                calls.append(start(sql))
                wait_until(lambda: len(set(senders)) >= min(len(calls), write_window.MAX_WRITES))
                db.execute("SELECT 1")  # The leader reads the earlier request before it answers this one.
        return [call.exception(30) or call.result() for call in calls]

    return run


def content(db):
    return db.execute("SELECT n FROM counter").scalar(), [x for (x,) in db.execute("SELECT x FROM t ORDER BY x")]


def test_waiting_statements_get_their_own_results(db, together):
    outcomes = together("INSERT INTO t VALUES ('a'), ('b')", "INSERT INTO t VALUES ('c')", ADD, "DELETE FROM t WHERE 0")

    assert outcomes == [(2, 2, []), (1, 3, []), (1, None, []), (0, None, [])]


def test_statements_behind_one_that_changes_nothing_commit_once(db, together):
    outcomes = together("UPDATE counter SET n = n RETURNING n", "DELETE FROM t WHERE 0", ADD, f"{ADD} RETURNING n")

    assert outcomes == [(1, None, [(0,)]), (0, None, []), (1, None, []), (1, None, [(2,)])]
    assert content(db) == (2, [])


def test_a_failing_statement_changes_nothing_and_the_others_commit_once(db, together):
    first, failed, *others = together(ADD, "INSERT OR ROLLBACK INTO t VALUES (1), (1)", ADD, ADD)

    assert isinstance(failed, BROKEN) and [first, *others] == [(1, None, [])] * 3
    assert content(db) == (3, [])


def test_many_callers_use_few_connections(db, together, senders, monkeypatch):
    # On a busy machine, a connection could otherwise expire and be replaced during the test. Those that earlier tests
    # left in the pool already have their expiry time.
    db._session._client._close_idle(lambda _: True)
    monkeypatch.setattr(write_window, "EXTRA_CONNECTION_SECONDS", 600)
    count = 3 * write_window.MAX_WRITES

    assert together(*[ADD] * count) == [(1, None, [])] * count
    assert content(db) == (count, [])
    assert len(set(senders)) <= write_window.MAX_WRITES + 1  # The last one has held the write lock.


def test_extra_connections_are_given_up_when_they_expire(db, together, senders, monkeypatch):
    db._session._client._close_idle(lambda _: True)
    monkeypatch.setattr(write_window, "EXTRA_CONNECTION_SECONDS", 0)

    together(ADD, ADD, ADD)

    assert [connection.usable for connection in senders[:3]] == [True, False, False]


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("end", ["", ";", " -- note", "; /* note", " RETURNING rowid, -rowid"])
def test_a_statement_whose_request_or_answer_is_lost_commits_once(db, start, lose, arrives, end):
    lost = lose(MARK, arrives=arrives)

    outcome = start(f"INSERT INTO t VALUES (random()), (random()){end}").result(30)

    assert outcome == (2, 2, [(1, -1), (2, -2)] if "RETURNING" in end else [])
    assert b"SHARE" in lost[0] and len(content(db)[1]) == 2


def test_waiting_statements_get_their_own_rows(db, together):
    returning = f"{ADD} RETURNING n"

    outcomes = together(returning, ADD, "DELETE FROM t RETURNING x", returning)

    assert outcomes == [(1, None, [(1,)]), (1, None, []), (0, None, []), (1, None, [(3,)])]


@pytest.mark.parametrize("value", ["7 up", 0.5, None, b"7"])
def test_rows_that_a_mark_cannot_hold_come_from_a_transaction(db, senders, value):
    db._session._client._close_idle(lambda _: True)

    for count in (1, 2):
        assert db.execute(f"{ADD} RETURNING n, ?", [value]).fetchall() == [(count, value)]

    assert len(senders) == 1


def test_a_boolean_column_returns_what_a_query_returns(db):
    db.execute("CREATE TABLE flags (flag BOOLEAN)")

    returned = db.execute("INSERT INTO flags VALUES (1) RETURNING flag").scalar()

    assert repr(returned) == repr(db.execute("SELECT flag FROM flags").scalar())


def test_many_rows_come_from_a_transaction(db):
    rows = [(number,) for number in range(500)]

    cursor = db.execute("INSERT INTO t SELECT value FROM json_each(?) RETURNING x", [str([*range(500)])])

    assert cursor.fetchall() == rows == db.execute("SELECT x FROM t").fetchall()


def test_returned_columns_have_their_names_and_declared_types(empty, db, senders, monkeypatch):
    db.execute("CREATE TABLE typed (id INTEGER PRIMARY KEY, price cents)")
    monkeypatch.setitem(sqlite3.converters, "CENTS", lambda raw: int(raw) / 100)
    monkeypatch.delattr(marking, "lock")

    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True, detect_types=sqlite3.PARSE_DECLTYPES)) as own:
        cursor = own.execute('INSERT INTO typed (price) VALUES (250) RETURNING id AS "größe", price')

        assert [column[0] for column in cursor.description] == ["größe", "price"]
        assert cursor.fetchall() == [(1, 2.5)]


def test_a_statement_in_doubt_does_not_run_again(db, start, lose):
    lose(MARK, arrives=False, then=lambda connection: setattr(connection, "caller_identity", "an earlier epoch"))

    assert isinstance(start(ADD).exception(30), errors.Indefinite | dbapi.CommitInDoubt)
    assert content(db) == (0, [])


def test_a_first_write_takes_no_lock_in_steps(db, start, monkeypatch):
    db._session._client._close_idle(lambda _: True)
    monkeypatch.delattr(marking, "lock")

    assert start(ADD).result(30) == (1, None, [])


@pytest.mark.parametrize("obstacle", ["BEGIN IMMEDIATE", ""])
def test_a_statement_that_misses_its_deadline_is_not_in_doubt(empty, db, senders, obstacle):
    """It either waits for another process's transaction, or runs forever."""

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.execute(ADD)
            db.executescript(obstacle)
            await database.execute(ENDLESS, deadline_seconds=shared_write._RESERVE_SECONDS + 0.3)

    with pytest.raises(errors.NotReady):
        asyncio.run(story())

    db.rollback()
    assert len(senders) == 2 and content(db) == (1, [])


def test_a_slow_statement_of_a_database_has_nearly_all_of_its_deadline(empty, db, monkeypatch):
    """The shared attempt ends long before the deadline, and the statement then runs in a transaction."""
    monkeypatch.setattr(marking, "lock", lambda *_: pytest.fail("in a transaction"))

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await asyncio.wait_for(database.execute(ENDLESS, deadline_seconds=600), 30)

    with pytest.raises(pytest.fail.Exception, match="in a transaction"):
        asyncio.run(story())


def test_write_lock_wait_does_not_count_as_statement_time(empty, db, senders):
    with (
        contextlib.closing(dbaccessor.connect(**empty, autocommit=True, statement_seconds=0.5)) as own,
        ThreadPoolExecutor(1) as thread,
    ):
        with db.transaction():
            db.execute("SELECT 1")
            write = thread.submit(own.execute, ADD)
            wait_until(lambda: len(senders) == 2 or write.done())

        assert write.result(30).rowcount == 1


def test_planned_stop_waits_for_a_statement_in_flight(empty, db, senders, monkeypatch):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            monkeypatch.setattr(type(database._connector), "own_name", "member", raising=False)
            monkeypatch.setitem(vars(database._connector), "own_name", "member")
            db.execute("BEGIN IMMEDIATE")
            write = asyncio.create_task(database.execute(ADD))
            await asyncio.to_thread(wait_until, lambda: senders)
            assert local_writers.of_member("member")
            db.rollback()
            await write

    asyncio.run(story())

    assert not local_writers.of_member("member")


def test_a_statement_waits_for_an_earlier_transaction_of_its_process(empty, db):
    """The transaction could otherwise not be replayed."""

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            async with database.transaction() as tx:
                await tx.execute("INSERT INTO t VALUES (?)", [(await tx.query("SELECT n FROM counter")).scalar()])
                tx._work.connection.close()
                later = asyncio.create_task(database.execute(ADD))
                await asyncio.to_thread(wait_until, lambda: later.done() or database._writers.measured.queue)
            await later

    asyncio.run(story())

    assert content(db) == (1, [0])


APPEND = "UPDATE counter SET n = n * 10 + ?"


@pytest.mark.parametrize("trouble", ["slow", "lost", "in a transaction"])
def test_the_writes_of_a_database_keep_the_order_of_their_calls(empty, db, lose, monkeypatch, trouble):
    """The first write hits a fault, and is immediately followed by a statement, a transaction and another statement."""
    send = Connection.send
    first = APPEND.replace("?", "1") + (" RETURNING 'text'" if trouble == "in a transaction" else "")

    def delay(connection, data):
        if trouble == "slow" and first.encode() in data:
            asyncio.get_running_loop().call_later(0.2, send, connection, data)
        else:
            send(connection, data)

    monkeypatch.setattr(Connection, "send", delay)
    if trouble == "lost":
        lose(first.encode(), arrives=False)

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await asyncio.gather(
                database.execute(first),
                database.execute(APPEND, [2]),
                database.run(lambda tx: tx.execute(APPEND, [3])),
                database.execute(APPEND, [4]),
            )

    asyncio.run(story())

    assert content(db) == (1234, [])
