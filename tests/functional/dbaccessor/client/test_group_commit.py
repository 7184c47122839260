"""Statements that commit by themselves and wait at the same time, from threads and from tasks, on a real member."""

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.client.core import group_commit
from dbaccessor.client.sync.wait_queue import WaitQueue
from dbaccessor.dqlite.protocol import batch, wire
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose
from plugins import library_version

ADD = "UPDATE counter SET n = n + 1"
ENDLESS = "UPDATE counter SET n = (WITH RECURSIVE r(x) AS (VALUES (1) UNION ALL SELECT x FROM r) SELECT max(x) FROM r)"
BROKEN = (errors.ConstraintFailed, dbapi.IntegrityError)


@pytest.fixture
def db(empty, monkeypatch):
    monkeypatch.setattr("dbaccessor.client.sync.writer._QUEUE_SECONDS", 60)
    monkeypatch.setattr(group_commit, "MAX_SECONDS", 60)
    monkeypatch.setattr(group_commit, "REST_SECONDS", 0)
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as made:
        made.executescript("CREATE TABLE counter (n); INSERT INTO counter VALUES (0); CREATE TABLE t (x UNIQUE)")
        yield made


def in_threads(arguments, script):
    """The statements queue up while a transaction has the write lock."""

    def run(sql):
        with contextlib.closing(dbaccessor.connect(**arguments, autocommit=True, foreign_keys=True)) as own:
            cursor = own.execute(sql)
            return cursor.rowcount, cursor.lastrowid or None, cursor.fetchall()

    calls, deadline = [], time.monotonic() + 30
    with (
        ThreadPoolExecutor(len(script)) as threads,
        contextlib.closing(dbaccessor.connect(**arguments, foreign_keys=True)) as blocker,
    ):
        queue = blocker._session._route.commit_queue(foreign_keys=True)
        queue._expects_others = True
        queue._groups.cut()
        blocker.execute("BEGIN IMMEDIATE")
        for sql in script:
            calls.append(threads.submit(run, sql))
            while queue._groups._open is None or len(queue._groups._open.shares) < len(calls):
                assert time.monotonic() < deadline
                time.sleep(0.002)
    return [call.exception() or call.result() for call in calls]


def in_tasks(arguments, script):
    async def run(database, sql):
        result = await database.execute(sql)
        return result.rows_affected, result.last_insert_id, list(result.returned.rows)

    async def story():
        async with await dbaccessor.connect_async(**arguments) as database:
            async with database.transaction():
                calls = [asyncio.create_task(run(database, sql)) for sql in script]
                await asyncio.sleep(0)
            return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(story())


@pytest.fixture(params=[in_threads, in_tasks])
def together(request, empty, db):
    """Run the statements as one group. Returns each one's error, or its count, rowid and rows."""
    return lambda *script: request.param(empty, script)


def commits(db):
    return db.execute("SELECT max(mark_number) FROM schema_commit_mark").scalar()


def content(db):
    return db.execute("SELECT n FROM counter").scalar(), [x for (x,) in db.execute("SELECT x FROM t ORDER BY x")]


@library_version.returning
def test_waiting_statements_share_one_commit_and_get_their_own_results(db, together):
    before = commits(db)

    outcomes = together(
        "INSERT INTO t VALUES ('a'), ('b')",
        "INSERT INTO t VALUES ('c') RETURNING x",
        f"{ADD} RETURNING n, zeroblob(9000); -- A result in several parts.",
        "DELETE FROM t WHERE x = 'none'",
    )

    assert outcomes == [(2, 2, []), (1, 3, [("c",)]), (1, None, [(1, bytes(9000))]), (0, None, [])]
    assert commits(db) == before + 1


@pytest.mark.parametrize("how", ["ABORT", "FAIL", "ROLLBACK"])
def test_a_failing_statement_changes_nothing_and_the_others_commit_once(db, together, how):
    before = commits(db)

    first, failed, *others = together(ADD, f"INSERT OR {how} INTO t VALUES (1), (1)", ADD, ADD)

    assert isinstance(failed, BROKEN) and [first, *others] == [(1, None, [])] * 3
    assert (content(db), commits(db)) == ((3, []), before + 1)


def test_a_later_statement_does_not_hide_the_violation_of_a_deferred_key(db, together):
    db.execute("CREATE TABLE child (x REFERENCES t (x) DEFERRABLE INITIALLY DEFERRED)")

    orphan, deleted = together("INSERT INTO child VALUES (1)", "DELETE FROM child")

    assert isinstance(orphan, BROKEN) and deleted == (0, None, [])


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("text", [MARK, ADD.encode()])
def test_a_group_whose_request_or_answer_is_lost_commits_once(db, together, lose, text, arrives):
    lost = lose(text, arrives=arrives)

    outcomes = together(ADD, "INSERT INTO t VALUES (7)", ADD)

    assert lost and outcomes == [(1, None, []), (1, 1, []), (1, None, [])]
    assert content(db) == (2, [7])


def test_a_group_in_doubt_is_in_doubt_for_each_caller(db, together, lose):
    lose(MARK, arrives=False, then=lambda connection: setattr(connection, "dialled_as", "an earlier epoch"))

    outcomes = together(ADD, ADD)

    assert all(isinstance(outcome, errors.Indefinite | dbapi.CommitInDoubt) for outcome in outcomes)
    assert content(db) == (0, [])


def test_a_thread_that_is_stuck_in_a_signal_handler_keeps_no_other_from_its_result(db, empty, monkeypatch):
    """The second of three threads stays in the queue until the third has returned."""
    wait = WaitQueue.wait

    def stick(queue, place, seconds, *is_over):
        deadline = time.monotonic() + 20
        shares = is_over[0].__self__.shares if is_over else []
        if len(shares) > 1 and shares[1].is_awaited == place.occupied.locked:
            while len(shares) < 3 or shares[2].is_awaited():
                assert time.monotonic() < deadline
                time.sleep(0.01)
        return wait(queue, place, seconds, *is_over)

    monkeypatch.setattr(WaitQueue, "wait", stick)

    assert in_threads(empty, [ADD] * 3) == [(1, None, [])] * 3


def test_statements_run_alone_on_a_leader_without_the_check(db, together, monkeypatch):
    guard = wire.Request(wire.RequestType.EXEC_SQL, (0, f"SAVEPOINT s; SELECT no_{batch.CHECK_FUNCTION}()"))
    monkeypatch.setattr(batch, "_GUARD", wire.encode(guard))
    before = commits(db)

    assert together(ADD, ADD) == [(1, None, [])] * 2
    assert (content(db), commits(db)) == ((2, []), before + 2)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_caller_that_gives_up_does_not_fail_the_others(empty, db, is_cancelled):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            async with database.transaction():
                first = database.execute(ADD) if is_cancelled else database.execute(ENDLESS, deadline_seconds=0.5)
                calls = [asyncio.create_task(call) for call in (first, database.execute(ADD))]
                await asyncio.sleep(0)
            while is_cancelled and database._commit_queue._task is None:
                await asyncio.sleep(0)
            if is_cancelled:
                calls[0].cancel()
            return await asyncio.gather(*calls, return_exceptions=True)

    gave_up, other = asyncio.run(story())

    assert isinstance(gave_up, asyncio.CancelledError if is_cancelled else errors.NotReady)
    assert other.rows_affected == 1 and content(db) == (1, [])
