"""`executemany` needs no request per row, and has the outcome of running each row in turn."""

import asyncio
import contextlib
import sqlite3

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.dqlite.protocol.connection import Connection
from injection.lost_requests import lose as lose

# The trigger is there because a full-text index changes SQLite's count of rows when it writes.
SCHEMA = """
    CREATE TABLE t (id INTEGER PRIMARY KEY, n UNIQUE);
    WITH RECURSIVE s(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM s WHERE id < 600)
        INSERT INTO t SELECT id, -id FROM s;
    CREATE VIRTUAL TABLE words USING fts5(word);
    CREATE TRIGGER note AFTER UPDATE ON t WHEN new.id < 9 BEGIN INSERT INTO words VALUES (new.n); END;
"""
UPDATE = "UPDATE t SET n = ? WHERE id = ?"
ROWS = [(n, n) for n in range(1, 601)]
MAX_SENDS = 30
ROLL_BACK_AT_ZERO = "CREATE TRIGGER guard AFTER UPDATE ON t WHEN new.n = 0 BEGIN SELECT raise(ROLLBACK, 'zero'); END"
CHANGED = "SELECT count(*) FROM t WHERE n > 0"


@pytest.fixture
def connect(empty):
    with contextlib.ExitStack() as stack:

        def connect(**options):
            return stack.enter_context(contextlib.closing(dbaccessor.connect(**empty, **options)))

        connect().executescript(SCHEMA)
        yield connect


def count_sends(monkeypatch, driver):
    sends, send = [], driver.send
    monkeypatch.setattr(driver, "send", lambda self, data: sends.append(b" t " in data) or send(self, data))
    return sends


@pytest.mark.parametrize(
    ("options", "sql", "make"),
    [
        ({}, UPDATE, list),
        ({"like_sqlite3": True}, f"{UPDATE}; -- A comment.", set),
        ({"autocommit": True}, UPDATE, iter),
        ({"autocommit": True}, "REPLACE INTO t VALUES (?, ?)", iter),
    ],
)
def test_many_rows_take_few_round_trips(connect, monkeypatch, options, sql, make):
    db = connect(**options)
    sends = count_sends(monkeypatch, SyncConnection)

    assert db.executemany(sql, make(ROWS)).rowcount == len(ROWS)

    assert sum(sends) < MAX_SENDS
    db.commit()
    assert connect().execute(CHANGED).scalar() == len(ROWS)


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE t SET n = ?1 WHERE id = ?2",
        "UPDATE OR FAIL t SET n = ?1 + 100 * (id % 2) WHERE id IN (?2, ?2 + 1)",
        "UPDATE OR IGNORE t SET n = ?1 WHERE id = ?2",
        "DELETE FROM t WHERE id BETWEEN ?1 AND ?2",
        "INSERT INTO t (n) SELECT ?1 WHERE ?2 ON CONFLICT DO UPDATE SET n = n + 100",
    ],
)
def test_updates_leave_what_they_leave_in_sqlite3(connect, sql):
    def story(db):
        for values in ([11, 12, 13, 14, 15, 16], [21, 22, 23, 21, 25, 26], [31, 32, 33, object(), 35]):
            try:
                yield db.executemany(sql, [(value, n) for n, value in enumerate(values, 1)]).rowcount
            except sqlite3.Error as error:
                yield str(error)
            yield db.execute("SELECT * FROM t WHERE n > 0").fetchall()
            yield db.execute("SELECT * FROM words").fetchall()

    with contextlib.closing(sqlite3.connect(":memory:")) as local:
        local.executescript(SCHEMA)
        wanted = list(story(local))

    assert list(story(connect(like_sqlite3=True))) == wanted


def test_no_row_is_stored_after_one_has_ended_the_transaction(connect):
    db = connect(like_sqlite3=True)

    with pytest.raises(dbapi.IntegrityError, match="UNIQUE"):
        db.executemany("UPDATE OR ROLLBACK t SET n = ? WHERE id = ?", [*ROWS[:4], (1, 5), *ROWS[5:9]])

    assert not db.in_transaction
    assert connect().execute(CHANGED).scalar() == 0


def test_no_row_is_stored_after_a_trigger_has_ended_the_transaction(connect, empty):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database, database.transaction() as tx:
            with contextlib.suppress(errors.Refused):
                await tx.executemany(UPDATE, [*ROWS[:4], (0, 5), *ROWS[5:9]])
            await tx.execute(UPDATE, ROWS[9])

    connect().executescript(ROLL_BACK_AT_ZERO)

    with pytest.raises(errors.Refused, match="zero"):
        asyncio.run(story())

    assert connect().execute(CHANGED).scalar() == 0


def test_row_after_a_failing_one_cannot_end_the_transaction(connect):
    db = connect()
    db.executescript(ROLL_BACK_AT_ZERO)

    with pytest.raises(dbapi.IntegrityError, match="UNIQUE"):
        db.executemany(UPDATE, [*ROWS[:3], (1, 4), (0, 5)])
    db.commit()

    assert connect().execute(CHANGED).scalar() == 3


@pytest.mark.parametrize("text", [b"in a series", b"DELETE FROM words"])
def test_each_row_is_stored_once_if_the_connection_is_lost(connect, lose, text):
    db = connect()
    lost = lose(text, arrives=True)
    rows = [("alone",), *[("in a series",)] * 8]

    assert db.executemany("UPDATE t SET n = n - 1 WHERE id = 600 AND ? <> ''", rows).rowcount == 9
    db.execute("DELETE FROM words")
    db.commit()

    assert lost and connect().execute("SELECT n FROM t WHERE id = 600").scalar() == -609


def test_an_iterator_sees_its_earlier_rows_and_cannot_hide_their_error(connect):
    db = connect(autocommit=True)
    seen = []

    def rows():
        yield from ROWS[:5]
        seen.append(db.execute(CHANGED).scalar())
        yield 1, 6
        with contextlib.suppress(dbapi.IntegrityError):
            db.execute("SELECT 1")
        with contextlib.suppress(dbapi.IntegrityError):
            db.commit()

    with pytest.raises(dbapi.IntegrityError):
        db.executemany(UPDATE, rows())

    assert (seen, db.execute(CHANGED).scalar()) == ([5], 0)


def test_no_row_is_stored_if_the_iterator_closes_the_connection(connect):
    db = connect(autocommit=True)

    def rows():
        yield from ROWS[:5]
        db.close()
        yield from ROWS[5:9]

    with pytest.raises(dbapi.ProgrammingError, match="closed"):
        db.executemany(UPDATE, rows())

    assert connect().execute(CHANGED).scalar() == 0


def test_asyncio_takes_few_round_trips_and_stops_at_the_row_that_fails(connect, empty, monkeypatch):
    sends = count_sends(monkeypatch, Connection)

    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            async with database.transaction() as tx:
                with pytest.raises(errors.ConstraintFailed):
                    await tx.executemany(UPDATE, [*ROWS[:4], (1, 5), *ROWS[5:9]])
                assert (await tx.query(CHANGED)).scalar() == 4
            assert (await database.executemany(UPDATE, iter(ROWS))).rows_affected == len(ROWS)

    asyncio.run(story())

    assert sum(sends) < MAX_SENDS
    assert connect().execute(CHANGED).scalar() == len(ROWS)


ENDLESS = "(WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT {}) SELECT count(*) FROM s)"


@pytest.mark.timeout(50)
def test_stuck_row_gets_no_more_than_statement_seconds(connect):
    db = connect(statement_seconds=2)
    rows = [(-1 if n == 9 else n, n) for n in range(1, 101)]

    with pytest.raises(dbapi.Unavailable, match="statement_seconds"):
        db.executemany(f"UPDATE t SET n = {ENDLESS.format('?')} WHERE id = ?", rows)
