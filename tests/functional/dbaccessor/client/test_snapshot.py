"""Deferred transactions under faults and load. sqlite3/test_state_machine.py compares them with SQLite's."""

import contextlib
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import dbapi
from dbaccessor.client.core import journal
from dbaccessor.client.sync import session
from dbaccessor.client.sync.connection import run_blocking
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.workarounds import reader_gate
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose

SCHEMA = "CREATE TABLE counter (n); INSERT INTO counter VALUES (0); CREATE TABLE t (x)"
ADD = "UPDATE counter SET n = n + 1"
COUNT = "SELECT n FROM counter"
OPTION = {"like_sqlite3": True, "isolation_level": None}


@pytest.fixture
def connect(empty):
    with contextlib.ExitStack() as stack:
        yield lambda **more: stack.enter_context(contextlib.closing(dbaccessor.connect(**empty, **OPTION, **more)))


@pytest.fixture
def other(connect):
    """A connection that represents another process, so it does not give way to a replay."""
    made = connect()
    made._session._route.is_reserved_for_replay = lambda connection: False
    made.executescript(SCHEMA)
    return made


@pytest.fixture
def reader(connect, other):
    return begin_reading(connect())


def begin_reading(db):
    db.execute("BEGIN")
    count(db)
    return db


def count(db):
    return db.execute(COUNT).fetchone()[0]


def lose_snapshot(db):
    db._session._snapshot._connection.close()


def assert_outdated(db):
    with pytest.raises(sqlite3.OperationalError, match="database is locked") as raised:
        db.execute(ADD)
    assert raised.value.sqlite_errorname == "SQLITE_BUSY_SNAPSHOT"


def test_an_outdated_snapshot_can_read_but_not_write(reader, other):
    other.execute(ADD)

    assert_outdated(reader)

    other.execute(ADD)
    assert count(reader) == 0
    reader.commit()
    assert count(reader) == 2


def test_a_query_that_fails_takes_a_snapshot_only_if_it_compiles(connect, other):
    has_run, is_wrong = connect(), connect()
    for db, sql in (has_run, "SELECT json(? || n) FROM counter"), (is_wrong, "SELECT ?, nothing_ FROM counter"):
        db.execute("BEGIN")
        with pytest.raises(sqlite3.OperationalError, match=r"malformed JSON|no such column"):
            db.execute(sql, ["{"])
    other.execute(ADD)

    assert_outdated(has_run)
    assert count(is_wrong) == 1


def test_a_pragma_after_a_refused_write_reads_the_snapshot(reader, other):
    version = reader.execute("PRAGMA data_version").fetchone()
    other.execute(ADD)

    assert_outdated(reader)

    assert reader.execute("PRAGMA data_version").fetchone() == version


def test_commit_without_a_mark_invalidates_a_snapshot(reader, other):
    route = other._session._route
    with contextlib.closing(route.borrow(route.wait_deadline(), writes=True)) as connection:
        run_blocking(connection.execute(ADD))

    assert_outdated(reader)


def test_a_current_snapshot_writes_without_repeating_its_queries(reader, other):
    reader.execute("SELECT random() FROM counter")

    reader.execute(ADD)
    reader.commit()

    assert count(other) == 1


def test_explaining_a_write_leaves_the_write_lock_free(reader, other):
    reader.execute(f"EXPLAIN {ADD}")

    assert other.execute(ADD).rowcount == 1


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("text", [b"admit", b"BEGIN\0", b"FROM t", b"NOT NULL", b"data_version", b"SAVEPOINT s", MARK])
def test_a_lost_request_at_any_step_commits_once(connect, other, lose, text, arrives):
    lost = lose(text, arrives=arrives)

    connect().executescript(f"BEGIN; {COUNT}; SAVEPOINT s; SELECT x FROM t; {ADD}; ROLLBACK TO s; {ADD}; COMMIT")

    assert lost
    assert count(other) == 1


def test_lost_snapshot_continues_if_its_results_are_still_valid(reader, other):
    lose_snapshot(reader)
    other.execute("INSERT INTO t VALUES (1)")

    assert count(reader) == 0
    other.execute(ADD)
    assert count(reader) == 0


def test_a_lost_snapshot_whose_results_have_changed_neither_reads_nor_writes(reader, other):
    lose_snapshot(reader)
    other.execute(ADD)

    with pytest.raises(dbapi.Unavailable, match="its snapshot was lost"):
        reader.execute("SELECT x FROM t")
    assert_outdated(reader)


def test_a_lost_snapshot_that_was_too_large_to_keep_does_not_write(reader, monkeypatch):
    monkeypatch.setattr(journal, "MAX_BYTES", 0)
    count(reader)
    lose_snapshot(reader)

    assert_outdated(reader)


def test_a_replay_checks_what_the_snapshot_had_read(reader, other, lose):
    reader.execute("UPDATE counter SET n = 100")
    lose(MARK, arrives=False, then=lambda _: other.execute(ADD))

    with pytest.raises(dbapi.Unavailable):
        reader.commit()

    assert count(other) == 1


def test_a_transaction_that_is_lost_after_a_refused_commit_is_replayed(connect, other, lose):
    db = connect(foreign_keys=True)
    db.execute("CREATE TABLE node (id INTEGER PRIMARY KEY, parent REFERENCES node DEFERRABLE INITIALLY DEFERRED)")
    db.executescript("BEGIN; INSERT INTO node VALUES (1, 2)")
    lost = lose(wire.encode(session._STILL_LOCKS), arrives=False)

    with pytest.raises(sqlite3.IntegrityError):
        db.commit()
    db.execute("INSERT INTO node VALUES (2, NULL)")
    db.commit()

    assert lost
    assert other.execute("SELECT id FROM node").fetchall() == [(1,), (2,)]


def test_a_query_does_not_hide_a_failed_commit_without_autocommit(connect, other, lose):
    db = connect(autocommit=False)
    db.execute(f"{ADD} RETURNING random()")
    lose(MARK, arrives=False)

    for _ in range(2):
        with pytest.raises(dbapi.Unavailable, match="nothing was committed"):
            db.commit()
        assert count(db) == 0

    db.rollback()
    db.commit()


def test_a_block_reads_under_the_write_lock(connect, other):
    with other.transaction():
        count(other)

        with pytest.raises(sqlite3.OperationalError, match="database is locked"):
            connect(timeout=0).execute(ADD)


def test_many_readers_leave_connections_for_writers(connect, other):
    readers = [begin_reading(connect()) for _ in range(reader_gate.MAX_PER_DATABASE)]

    with pytest.raises(dbapi.Unavailable, match="too many read transactions are open"):
        begin_reading(connect(wait_seconds=1))
    other.execute(ADD)
    readers.pop().rollback()

    assert count(begin_reading(connect())) == 1
    assert {count(reader) for reader in readers} == {0}


@pytest.fixture
def three(tmp_path):
    with Members(tmp_path, block=141) as members:
        members.form()
        members.connect().executescript(SCHEMA)
        yield members


@pytest.mark.long
def test_no_update_is_lost_or_repeated_when_the_leader_is_killed(three):
    halfway = threading.Event()

    def add_many(_):
        db = three.connect(**OPTION)
        written = []
        deadline = time.monotonic() + 120
        while len(written) < 40:
            assert time.monotonic() < deadline
            with contextlib.suppress(sqlite3.OperationalError):
                with begin_reading(db):
                    number = count(db) + 1
                    db.execute("UPDATE counter SET n = ?", [number])
                written.append(number)
            db.rollback()
            if len(written) == 10:
                halfway.set()
        return written

    leader = three.leader()
    with ThreadPoolExecutor(3) as threads:
        results = threads.map(add_many, range(3))
        assert halfway.wait(60)
        three.kill(leader)

    assert sorted(number for written in results for number in written) == list(range(1, 121))


@pytest.mark.long
@pytest.mark.parametrize(("open_seconds", "mib"), [(0.3, 120), (5, 300)])
def test_overlapping_readers_cause_no_leader_change(three, open_seconds, mib):
    done = threading.Event()

    def read(number):
        db = three.connect(**OPTION)
        done.wait(number * open_seconds / 4)
        while not done.is_set():
            with begin_reading(db):
                done.wait(open_seconds * (1 + number / 7))

    leader = three.leader()
    writer = three.connect(**OPTION)
    with ThreadPoolExecutor(4) as threads:
        readers = threads.map(read, range(4))
        try:
            for _ in range(4 * mib):
                with begin_reading(writer):
                    writer.execute("REPLACE INTO t (rowid, x) VALUES (1, randomblob(1 << 18))")
                    assert three.addresses[leader] in writer._session.transaction.replayable.connection.name
        finally:
            done.set()

    assert list(readers) == [None] * 4
