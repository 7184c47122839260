"""Bursts of `Database.execute`, which commit in groups, on a real member."""

import asyncio
import contextlib
import random
import sqlite3

import pytest

import dbaccessor
from dbaccessor import errors
from dbaccessor.client.aio import backlog
from dbaccessor.dqlite.protocol import group
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose

SCHEMA = """
    CREATE TABLE t (x UNIQUE, n DEFAULT 0);
    CREATE TABLE child (x REFERENCES t (x) DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE guarded (x); CREATE TRIGGER guard AFTER INSERT ON guarded BEGIN SELECT RAISE(ROLLBACK, 'no'); END;
"""
INSERT = "INSERT INTO t (x) VALUES (?)"
ENDLESS = "INSERT INTO t (x) WITH RECURSIVE r(x) AS (VALUES (1) UNION ALL SELECT x FROM r) SELECT max(x) FROM r"


@pytest.fixture
def play(empty, monkeypatch):
    """Run a scenario with a database, and return the values stored in `t` in rowid order."""
    monkeypatch.setattr(backlog, "FULL_SECONDS", 30)
    monkeypatch.setattr(backlog, "MAX_SECONDS", 30)

    async def run(story):
        async with await dbaccessor.connect_async(**empty) as db:
            await db.executescript(SCHEMA)
            await story(db)
            return [x for (x,) in await db.read("SELECT x FROM t ORDER BY rowid")]

    return lambda story: asyncio.run(run(story))


def inserts(db, values, **options):
    return [db.execute(INSERT, [value], **options) for value in values]


async def queued(db, calls, before_their_turn=lambda tasks: None):
    """Let all calls wait behind a transaction, and return each one's result or exception."""
    async with db.transaction():
        tasks = [asyncio.create_task(call) for call in calls]
        await asyncio.sleep(0)
    before_their_turn(tasks)
    return await asyncio.gather(*tasks, return_exceptions=True)


async def count_marks(db):
    return await db.scalar("SELECT max(mark_number) FROM schema_commit_mark")


@pytest.mark.parametrize("end", ["", " RETURNING x"])
def test_a_burst_takes_few_commits(play, end):
    names = [f"guest {n}" for n in range(200)]

    async def story(db):
        before = await count_marks(db)
        results = await asyncio.gather(*(db.execute(INSERT + end, [name], deadline_seconds=60) for name in names))

        assert await count_marks(db) - before <= 12
        assert [result.last_insert_id for result in results] == list(range(1, 201))
        assert [result.returned.scalar() for result in results] == [name if end else None for name in names]

    assert play(story) == names


WRITES = (
    INSERT,
    "INSERT OR FAIL INTO t (x) SELECT ? + column1 FROM (VALUES (0), (1))",
    "INSERT INTO t (x) VALUES (?) ON CONFLICT DO UPDATE SET n = n + 1 RETURNING n, 'text'",
    "INSERT INTO child VALUES (?)",
    "DELETE FROM t WHERE x = ? RETURNING n",
    "UPDATE t SET missing = ?",
)


def outcome_in_sqlite(plain, sql, value):
    try:
        with plain:
            cursor = plain.execute(sql, [value])
            rows = tuple(cursor)
            return cursor.rowcount, rows
    except sqlite3.Error as error:
        return error.sqlite_errorcode


@pytest.mark.parametrize("seed", [1, 2])
def test_each_call_has_the_outcome_that_it_would_have_alone(play, seed):
    chance = random.Random(seed)
    script = [(chance.choice(WRITES), chance.randrange(25)) for _ in range(backlog.MAX_WRITES)]
    with contextlib.closing(sqlite3.connect(":memory:")) as plain:
        plain.executescript(f"PRAGMA foreign_keys = ON; {SCHEMA}")
        wanted = [outcome_in_sqlite(plain, sql, value) for sql, value in script]
        stored = [x for (x,) in plain.execute("SELECT x FROM t ORDER BY rowid")]

    async def story(db):
        before = await count_marks(db)
        outcomes = await queued(db, [db.execute(sql, [value], deadline_seconds=60) for sql, value in script])

        assert [o.code if isinstance(o, Exception) else (o.rows_affected, o.returned.rows) for o in outcomes] == wanted
        assert await count_marks(db) == before + 1

    assert play(story) == stored


def test_an_upsert_that_updates_does_not_report_the_id_of_another_call(play):
    async def story(db):
        upserts = [db.execute(f"{INSERT} ON CONFLICT DO UPDATE SET n = 1", [n // 2]) for n in range(10)]
        ids = [result.last_insert_id for result in await queued(db, upserts)]
        assert ids == [1, None, 2, None, 3, None, 4, None, 5, None]

    play(story)


@pytest.mark.parametrize(
    ("sql", "seconds", "error"),
    [("INSERT INTO guarded VALUES (1)", 30, errors.ConstraintFailed), (ENDLESS, 0.6, errors.NotReady)],
    ids=["rollback", "endless"],
)
def test_a_write_that_ends_its_group_fails_no_other(play, sql, seconds, error):
    async def story(db):
        calls = inserts(db, range(12))
        calls.insert(3, db.execute(sql, deadline_seconds=seconds))
        outcomes = await queued(db, calls)

        assert isinstance(outcomes.pop(3), error)
        assert [result.rows_affected for result in outcomes] == [1] * 12

    assert play(story) == list(range(12))


def test_no_group_overtakes_a_transaction(play):
    def story(db):
        transaction = db.run(lambda tx: tx.execute(INSERT, [10]))
        return queued(db, [*inserts(db, range(10)), transaction, *inserts(db, range(11, 21))])

    assert play(story) == list(range(21))


@pytest.mark.parametrize("cancelled", [{0}, {5}, set(range(12))], ids=["first", "other", "all"])
def test_a_call_that_is_cancelled_before_the_commit_is_not_stored(play, monkeypatch, cancelled):
    run = group.run

    def cancel_during_the_group(tasks):
        async def run_and_cancel(*arguments):
            for position in cancelled:
                tasks[position].cancel()
            return await run(*arguments)

        monkeypatch.setattr(group, "run", run_and_cancel)

    async def story(db):
        await queued(db, inserts(db, range(12)), cancel_during_the_group)
        await db.execute(INSERT, [12])

    assert play(story) == [value for value in range(13) if value not in cancelled]


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("request_text", [b"SAVEPOINT", MARK])
def test_a_group_whose_request_or_answer_is_lost_commits_once(play, lose, request_text, arrives):
    async def story(db):
        lost = lose(request_text, arrives=arrives)
        results = await queued(db, inserts(db, [None] * 12))

        assert lost and [result.last_insert_id for result in results] == list(range(1, 13))

    assert play(story) == [None] * 12


def test_calls_of_a_group_in_doubt_are_not_retried(play, lose):
    async def story(db):
        lose(MARK, arrives=False, then=lambda connection: setattr(connection, "caller_identity", "an earlier epoch"))

        assert {type(outcome) for outcome in await queued(db, inserts(db, range(12)))} == {errors.Indefinite}

    assert play(story) == []


def test_the_calls_run_one_by_one_on_a_leader_that_is_too_old_for_groups(play, monkeypatch):
    monkeypatch.setattr(group, "CHECK_FUNCTION", "no_such_function")

    assert play(lambda db: queued(db, inserts(db, range(12)))) == list(range(12))
