"""A write that changes nothing replicates nothing. test_linearizable.py sends such writes to a deposed leader."""

import asyncio
import contextlib

import pytest

import dbaccessor
from dbaccessor import errors
from dbaccessor.client.core.leader_check import LeaderCheck
from dbaccessor.sql import marks
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose

POLL = "UPDATE job SET state = 'running' WHERE state = 'due'"
# Each has its row count and its rows.
EMPTY_WRITES = {
    POLL: (0, []),
    f"{POLL} RETURNING *": (0, []),
    "INSERT OR IGNORE INTO job VALUES (1, 'due')": (0, []),
    "UPDATE job SET state = 'done'": (1, []),
    "UPDATE job SET state = 'done' RETURNING id": (1, [(1,)]),
    "UPDATE job SET state = 'done' RETURNING state": (1, [("done",)]),
}


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as made:
        made.executescript("CREATE TABLE job (id INTEGER PRIMARY KEY, state); INSERT INTO job VALUES (1, 'done')")
        yield made


@pytest.fixture
def without_commit(empty, db):
    """Another transaction has read a random value, so it can write afterwards only if no page was committed."""
    with contextlib.closing(dbaccessor.connect(**empty, like_sqlite3=True, isolation_level=None)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT random() FROM job").fetchall()
        yield
        reader.execute("DELETE FROM job")


def with_database(arguments, story):
    async def run():
        async with await dbaccessor.connect_async(**arguments) as database:
            return await story(database)

    return asyncio.run(run())


@pytest.mark.parametrize("in_transaction", [False, True])
def test_the_dbapi_commits_nothing(db, without_commit, monkeypatch, in_transaction):
    monkeypatch.setattr(marks, "KEPT", -1000)  # Old marks are due for deletion.
    for sql, outcome in EMPTY_WRITES.items():
        with db.transaction() if in_transaction else contextlib.nullcontext():
            db.execute("CREATE TABLE IF NOT EXISTS job (id)")
            cursor = db.execute(sql)
            assert (cursor.rowcount, cursor.fetchall()) == outcome, sql


def test_asyncio_commits_nothing(empty, without_commit):
    async def story(database):
        for sql, outcome in EMPTY_WRITES.items():
            async with database.transaction() as tx:
                in_transaction = await tx.execute(sql)
            for result in in_transaction, await database.execute(sql):
                assert (result.rows_affected, list(result.returned.rows)) == outcome, sql
        for count in 3, 40:
            results = await asyncio.gather(*(database.execute(POLL) for _ in range(count)))
            assert [result.rows_affected for result in results] == [0] * count

    with_database(empty, story)


def test_writes_after_an_empty_write_keep_their_order(empty, db):
    append = "UPDATE job SET state = state || ? WHERE ?"

    with_database(empty, lambda database: asyncio.gather(*(database.execute(append, [n, n % 2]) for n in range(8))))

    assert db.execute("SELECT state FROM job").scalar() == "done1357"


@pytest.mark.parametrize("count", [1, 20])
def test_an_empty_write_does_not_succeed_without_the_voters(empty, db, monkeypatch, count):
    async def refuse(*_, **__):
        raise errors.NotReady("the voters follow another leader")

    async def story(database):
        await database.execute(POLL)
        monkeypatch.setattr("dbaccessor.client.aio.shared_write._RECENT_SECONDS", 60)
        monkeypatch.setattr("dbaccessor.client.aio.shared_write._RESERVE_SECONDS", 0)
        async with database.transaction():  # Many calls that wait behind it form a group.
            calls = [asyncio.create_task(database.execute(POLL, deadline_seconds=0.5)) for _ in range(count)]
            await asyncio.sleep(0)
        monkeypatch.setattr(LeaderCheck, "is_confirmed", refuse)
        monkeypatch.setattr(LeaderCheck, "confirm", refuse)
        return await asyncio.gather(*calls, return_exceptions=True)

    outcomes = with_database(empty, story)
    monkeypatch.undo()

    assert all(isinstance(outcome, errors.NotReady | errors.Indefinite) for outcome in outcomes), outcomes


@pytest.mark.parametrize("in_transaction", [False, True])
def test_an_empty_write_whose_answer_is_lost_succeeds(db, lose, in_transaction):
    lost = lose(MARK, arrives=True)

    with db.transaction() if in_transaction else contextlib.nullcontext():
        assert db.execute(POLL).rowcount == 0

    assert lost


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_write_that_a_full_text_index_still_buffers_has_its_mark(db, in_transaction):
    db.execute("CREATE VIRTUAL TABLE words USING fts5 (body, content = '', columnsize = 0)")
    before = db.execute(marks.LAST_COMMIT).scalar()

    with db.transaction() if in_transaction else contextlib.nullcontext():
        db.execute("INSERT INTO words (rowid, body) VALUES (1, 'word')")

    assert db.execute(marks.LAST_COMMIT).scalar() != before
