"""Transactions whose connection is lost at a chosen request, on a real member. test_members.py kills real leaders."""

import asyncio
import contextlib

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.client import retry
from dbaccessor.client.core import journal, marking, replay
from dbaccessor.client.sync.connection import run_blocking
from dbaccessor.dqlite.protocol import wire_connection
from dbaccessor.sql import marks
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose
from message_facts import with_facts

ADD = "UPDATE counter SET n = n + 1"
COUNT = "SELECT n FROM counter"


@pytest.fixture
def other(empty):
    """A connection that represents another process, so it does not give way to a replay."""
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as made:
        made._session._route.is_reserved_for_replay = lambda connection: False
        made.executescript("CREATE TABLE counter (n); INSERT INTO counter VALUES (0); CREATE TABLE t (x UNIQUE)")
        yield made


@pytest.fixture
def db(empty, other):
    with contextlib.closing(dbaccessor.connect(**empty)) as made:
        yield made


def count(connection):
    return connection.execute(COUNT).fetchone()[0]


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("text", [MARK, ADD.encode()])
def test_a_lost_request_or_answer_commits_once(db, other, lose, text, arrives):
    db.execute("INSERT INTO t VALUES (1)")
    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT INTO t VALUES (1)")
    db.execute("CREATE TEMP TABLE scratch AS SELECT 5 AS x")
    lost = lose(text, arrives=arrives)

    db.execute(ADD)
    db.execute("INSERT INTO t SELECT x FROM scratch")
    db.commit()

    assert lost and count(other) == 1
    assert other.execute("SELECT x FROM t").fetchall() == [(1,), (5,)]


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("way", ["block", "run", "execute"])
def test_async_database_also_commits_once(empty, other, lose, way, arrives):
    async def add():
        async with await dbaccessor.connect_async(**empty) as database:
            if way == "block":
                async with database.transaction() as tx:
                    return await tx.execute(ADD)
            return await (database.run(lambda tx: tx.execute(ADD)) if way == "run" else database.execute(ADD))

    lost = lose(MARK, arrives=arrives)

    assert asyncio.run(add()).rows_affected == 1
    assert lost and count(other) == 1


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("recent_seconds", [0, 60])
def test_an_autocommit_statement_commits_once_with_its_counts(other, lose, monkeypatch, recent_seconds, arrives):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", recent_seconds)
    lost = lose(MARK, arrives=arrives)

    cursor = other.execute("INSERT INTO t VALUES (random()), (random()), (random())")

    assert lost and (cursor.rowcount, cursor.lastrowid) == (3, 3)
    assert other.execute("SELECT count(*) FROM t").fetchone() == (3,)


@pytest.mark.parametrize("is_pruned", [False, True])
def test_request_that_arrives_after_its_mark_was_resolved_never_commits(other, lose, monkeypatch, is_pruned):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 60)
    lost = lose(MARK, arrives=False)
    other.execute(ADD)
    if is_pruned:
        prune(other, monkeypatch)

    async def deliver(connection):
        async with connection.conversation(5, changes=True):
            connection.send(lost[0])
            return await connection.receive()

    with contextlib.closing(
        run_blocking(other._session._route.acquire(other._session._route.wait_deadline()))
    ) as connection:
        run_blocking(deliver(connection))

    assert count(other) == 1


def prune(connection, monkeypatch):
    monkeypatch.setattr(marks, "KEPT", 2)
    monkeypatch.setattr(marks, "_SURPLUS", 1)
    monkeypatch.setattr(marking, "_ANCHOR_SECONDS", 0)
    for _ in range(8):
        connection.execute("INSERT INTO t VALUES (random())")
    assert connection.execute("SELECT count(*) FROM schema_commit_mark").fetchone()[0] <= 5


def test_a_pruned_mark_leaves_the_commit_in_doubt(db, other, lose, monkeypatch):
    db.execute(ADD)
    lose(MARK, arrives=True, then=lambda _: prune(other, monkeypatch))

    with pytest.raises(dbapi.CommitInDoubt, match="marks from that time have been deleted"):
        db.commit()

    assert count(other) == 1


def test_a_missing_mark_proves_nothing_in_another_epoch(db, other, lose):
    db.execute(ADD)
    lose(MARK, arrives=False, then=lambda connection: setattr(connection, "caller_identity", "an earlier epoch"))

    with pytest.raises(dbapi.CommitInDoubt, match="new epoch"):
        db.commit()

    assert count(other) == 0


@pytest.mark.parametrize("change", [ADD, "UPDATE counter SET n = 0.0"])
def test_replay_with_a_different_result_commits_nothing(db, other, lose, change):
    with pytest.raises(dbapi.Unavailable, match="nothing was committed.*different result"), db.transaction():
        db.execute("INSERT INTO t VALUES (?)", (count(db),))
        lose(MARK, arrives=False, then=lambda _: other.execute(change))

    assert other.execute("SELECT * FROM t").fetchall() == []


def test_a_replay_changes_a_rowid_that_the_program_has_not_read(db, other, lose):
    cursor = db.execute("INSERT INTO t VALUES ('mine')")
    lose(MARK, arrives=False, then=lambda _: other.execute("INSERT INTO t VALUES ('other')"))

    db.commit()

    assert cursor.lastrowid == db.execute("SELECT last_insert_rowid()").scalar() == 2
    assert other.execute("SELECT x FROM t ORDER BY rowid").fetchall() == [("other",), ("mine",)]


@pytest.mark.parametrize("in_sql", [False, True])
def test_replay_that_changes_a_rowid_the_program_has_read_commits_nothing(db, other, lose, in_sql):
    cursor = db.execute("INSERT INTO t VALUES ('mine')")
    db.execute(f"UPDATE counter SET n = {'last_insert_rowid()' if in_sql else cursor.lastrowid}")
    lose(MARK, arrives=False, then=lambda _: other.execute("INSERT INTO t VALUES ('other')"))

    with pytest.raises(dbapi.Unavailable, match="statement 1 now returns a different result"):
        db.commit()

    assert count(other) == 0


@pytest.mark.parametrize("is_idle_too_long", [False, True])
def test_a_lost_transaction_keeps_the_write_lock_within_its_process(empty, db, other, is_idle_too_long):
    db.execute(ADD)
    db._session.transaction.replayable.connection.close()

    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True, timeout=0.05)) as beside:
        with pytest.raises(dbapi.Unavailable, match="database is locked"):
            beside.execute(ADD)
        if is_idle_too_long:
            db._session.transaction.replayable.connection.used_at -= 3600
        else:
            db.commit()
        beside.execute(ADD)

    assert count(other) == (1 if is_idle_too_long else 2)


def test_a_write_that_gives_way_to_a_replay_is_not_in_doubt(empty, db, lose):
    db.execute(ADD)
    db._session.transaction.replayable.connection.close()
    lost = lose(b"ROLLBACK", arrives=True)

    beside = dbaccessor.connect(**empty, autocommit=True, timeout=0.05)
    with contextlib.closing(beside), pytest.raises(dbapi.Unavailable, match="database is locked"):
        beside.execute(ADD)

    assert lost


def test_a_transaction_that_is_too_large_to_keep_commits_nothing(db, other, lose, monkeypatch):
    monkeypatch.setattr(journal, "MAX_BYTES", 1000)
    db.execute("INSERT INTO t VALUES (?)", (bytes(1000),))
    lose(ADD.encode(), arrives=True)

    with pytest.raises(dbapi.Unavailable, match="nothing was committed.*MiB"):
        db.execute(ADD)
    with pytest.raises(dbapi.Unavailable):
        db.commit()

    assert count(other) == 0


def test_a_statement_is_not_sent_to_one_leader_after_another(db, lose):
    db.execute("INSERT INTO t VALUES (1)")
    lost = lose(ADD.encode(), arrives=True, times=10)

    with pytest.raises(dbapi.Unavailable):
        db.execute(ADD)

    assert len(lost) == replay.MAX_LOSSES


ASYNC_CALLS = {
    "read": lambda database: database.read(COUNT),
    "stream": lambda database: anext(database.stream(COUNT)),
    "run": lambda database: database.run(lambda tx: tx.execute(ADD)),
    "executemany": lambda database: database.executemany(ADD, [()]),
}


def call_async(empty, call):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await call(database)

    asyncio.run(story())


@pytest.mark.parametrize("before", ["", "BEGIN"])
@pytest.mark.parametrize("sql", [COUNT, ADD])
def test_a_statement_under_which_leaders_keep_dying_is_not_resent(other, lose, before, sql):
    other.executescript(before)
    lost = lose(sql.encode(), arrives=False, times=100)

    with pytest.raises(dbapi.Unavailable, match=with_facts("3 times", "not resent", "logs")):
        other.execute(sql)

    assert len(lost) == retry.MAX_LOST_LEADERS
    other.rollback()
    assert other.execute("SELECT max(n) FROM counter").fetchone() == (0,)


@pytest.mark.parametrize("way", ASYNC_CALLS)
def test_async_database_does_not_resend_a_statement_under_which_leaders_keep_dying(empty, other, lose, way):
    lost = lose(b" counter", arrives=False, times=100)

    with pytest.raises(errors.NotReady, match=with_facts("3 times", "not resent", "logs")):
        call_async(empty, ASYNC_CALLS[way])

    assert len(lost) == retry.MAX_LOST_LEADERS


def test_shared_writes_under_which_leaders_keep_dying_are_not_resent(empty, other, lose):
    async def burst(database):
        inserts = [database.execute("INSERT INTO t VALUES (?)", (n,)) for n in range(50)]
        outcomes = await asyncio.gather(*inserts[:25], database.execute(ADD), *inserts[25:], return_exceptions=True)
        failure = outcomes.pop(25)
        assert [outcome.rows_affected for outcome in outcomes] == [1] * 50
        raise failure

    lost = lose(ADD.encode(), arrives=False, times=100)

    with pytest.raises(errors.NotReady, match=with_facts("not resent", "logs")):
        call_async(empty, burst)

    assert len(lost) <= retry.MAX_LOST_LEADERS + 1  # The first loss may have been that of a whole group.
    assert count(other) == 0


@pytest.mark.parametrize("sql", [COUNT, ADD])
def test_two_lost_leaders_in_succession_are_invisible(other, lose, sql):
    lost = lose(sql.encode(), arrives=False, times=2)

    other.execute(sql)

    assert len(lost) == 2
    assert count(other) == (sql == ADD)


def after_a_long_run(connection):
    connection.led_at = connection.asked_at + 2 * wire_connection.SLOW_STATEMENT_SECONDS


@pytest.mark.parametrize("recent_seconds", [0, 60])
@pytest.mark.parametrize("before", ["", "BEGIN", "BEGIN; DELETE FROM t"])
@pytest.mark.parametrize("sql", [COUNT, ADD])
def test_a_slow_statement_is_not_sent_to_the_next_leader(other, lose, monkeypatch, recent_seconds, before, sql):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", recent_seconds)
    other.executescript(before)
    is_sent_with_begin = before == "BEGIN"
    lose(sql.encode(), arrives=is_sent_with_begin, answers=int(is_sent_with_begin), then=after_a_long_run)

    with pytest.raises(dbapi.Unavailable, match=with_facts("3 s", "not resent", "next leader")):
        other.execute(sql)

    other.rollback()
    assert count(other) == 0


@pytest.mark.parametrize(("method", "sql"), [("read", COUNT), ("execute", ADD)])
def test_async_database_does_not_resend_a_slow_statement(empty, other, lose, method, sql):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await getattr(database, method)(sql)

    lose(sql.encode(), arrives=False, then=after_a_long_run)

    with pytest.raises(errors.NotReady, match="not resent to the next leader"):
        asyncio.run(story())


def test_deferred_constraint_fails_the_commit_but_a_dropped_mark_table_does_not(empty, other):
    other.execute("CREATE TABLE child (x REFERENCES t (x) DEFERRABLE INITIALLY DEFERRED)")

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            with pytest.raises(errors.ConstraintFailed):
                await database.execute("INSERT INTO child VALUES (1)")
            await database.executescript(f"{ADD}; DROP TABLE schema_commit_mark")
            await database.execute(ADD)
            return await database.scalar("SELECT count(*) FROM schema_commit_mark")

    assert (asyncio.run(story()), count(other)) == (2, 2)
