"""`executemany` and scripts need no request per row, and have the outcome of running each statement in turn."""

import asyncio
import contextlib
import sqlite3
import time

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.client.core import batching
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.stream import Disconnected
from dbaccessor.dqlite.protocol import series, wire_connection
from dbaccessor.dqlite.protocol.connection import Connection
from injection import request_counts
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


def test_no_row_of_a_series_is_stored_after_a_trigger_has_ended_the_transaction(connect, empty, monkeypatch):
    """The schema check prevents this series, but a lack of memory can end a transaction too."""
    monkeypatch.setattr(batching, "_MAY_END_TRANSACTION", "0")
    monkeypatch.setattr(batching, "_schema_query", batching._schema_query.__wrapped__)

    async def story():
        async with await dbaccessor.connect_async(**empty) as database, database.transaction() as tx:
            await tx.executemany(UPDATE, [*ROWS[:4], (0, 5), *ROWS[5:9]])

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


@pytest.mark.parametrize("text", [b"ha_controller_row", b"RELEASE ha_controller_series", b"DELETE FROM words"])
def test_each_row_is_stored_once_if_the_connection_is_lost(connect, lose, text):
    db = connect()
    lost = lose(text, arrives=True)

    assert db.executemany("UPDATE t SET n = n - ? WHERE id = 600", [(1,)] * 9).rowcount == 9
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


TABLES = """
    CREATE TABLE a (id INTEGER PRIMARY KEY, n UNIQUE);
    CREATE TABLE b (id PRIMARY KEY, n) WITHOUT ROWID;
    CREATE TABLE c (id UNIQUE ON CONFLICT IGNORE, n);
"""
STATE = (
    "SELECT changes(), total_changes(), last_insert_rowid()",
    *(f"SELECT * FROM {table} ORDER BY id" for table in "abc"),
)
MANY = range(1, 1001)
SCRIPTS = {
    "inserts": [f"INSERT INTO a VALUES({n},'it''s; {n}')" for n in MANY],
    "two tables": [f"INSERT INTO {table} VALUES ({n}, {n})" for n in MANY for table in "ab"],
    "row 0 last": [f"INSERT INTO {table} VALUES ({n}, {n})" for n in range(300, -1, -1) for table in "ba"],
    "no rowids": ["INSERT INTO a VALUES (7, 7)", "COMMIT", "BEGIN", *(f"INSERT INTO b VALUES ({n}, 0)" for n in MANY)],
    "upserts": [f"INSERT INTO a VALUES ({n % 300 + 1}, {n}) ON CONFLICT DO UPDATE SET n = -n" for n in MANY],
    "ranges": [
        *(f"INSERT INTO a VALUES ({n}, {n}), (-{n}, NULL)" for n in MANY),
        *(f"UPDATE a SET n = n + 0.25 WHERE id BETWEEN {n} AND {n + n % 3 - 1}" for n in MANY),
        *(f"DELETE FROM a WHERE id = {3 * n}" for n in MANY),
    ],
}
SLOW_SCRIPTS = {
    "failure": [f"INSERT INTO a VALUES ({n}, {n % 777})" for n in MANY],
    "or fail": [f"INSERT OR FAIL INTO a VALUES ({n}, {n % 77})" for n in MANY],
    "or rollback": [f"INSERT {'OR ROLLBACK' * (n > 40)} INTO a VALUES ({n}, {n % 77})" for n in MANY],
    "syntax error": [*SCRIPTS["inserts"][:99], "INSERT INTO a VALUES (0x, 1)", *SCRIPTS["inserts"][99:]],
    "ignored rows": [f"INSERT INTO {table} VALUES ({n % 90}, {n})" for n in range(1, 90) for table in "acc"],
    "counters": [
        sql
        for n in range(30)
        for sql in (f"INSERT INTO a (n) VALUES ({n})", "INSERT INTO c VALUES (last_insert_rowid(), 1)")
    ],
}


def outcome(db, run):
    """Return what `run` returns or raises, and the state that it leaves."""
    try:
        result = run(db)
    except sqlite3.Error as error:
        # After a failed statement, SQLite's changes() and last_insert_rowid() differ from ours.
        return str(error), db.in_transaction, db.total_changes, [db.execute(sql).fetchall() for sql in STATE[1:]]
    return result, db.in_transaction, [db.execute(sql).fetchall() for sql in STATE]


def outcome_in_sqlite3(run, schema=TABLES):
    with contextlib.closing(sqlite3.connect(":memory:")) as local:
        local.executescript(schema)
        return outcome(local, run)


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty, like_sqlite3=True)) as db:
        yield db


@pytest.mark.parametrize("name", [*SCRIPTS, *SLOW_SCRIPTS])
def test_script_leaves_what_it_leaves_in_sqlite3(db, monkeypatch, name):
    script = {**SCRIPTS, **SLOW_SCRIPTS}[name]

    def run(db):
        db.executescript(";\n".join(["BEGIN", *script]))

    db.executescript(TABLES)
    requests = request_counts.watch(monkeypatch)

    assert outcome(db, run) == outcome_in_sqlite3(run)
    assert name in SLOW_SCRIPTS or len(requests) < 40 + len(script) / 10


@pytest.mark.parametrize(
    ("sql", "row"),
    [
        ("UPDATE a SET n = -n WHERE id BETWEEN ?1 AND ?2;", lambda n: (n, n + n % 3 - 1)),
        ("DELETE FROM a WHERE id = :id -- A comment.", lambda n: {"id": 3 * n}),
        ("INSERT OR IGNORE INTO a VALUES (?, ?)", lambda n: (2001 - n, -n)),
        ("INSERT INTO a (n) SELECT -id FROM a WHERE id = ?", lambda n: (2 * n,)),
    ],
)
def test_rows_share_requests_and_are_counted_as_in_sqlite3(db, monkeypatch, sql, row):
    def run(db):
        db.executemany("INSERT INTO a VALUES (?, ?)", [(n, n) for n in range(1, 1200)])
        return db.executemany(sql, list(map(row, MANY))).rowcount

    db.executescript(TABLES)
    requests = request_counts.watch(monkeypatch)

    assert outcome(db, run) == outcome_in_sqlite3(run)
    assert len(requests) < 40 + len(MANY) / 10


@pytest.mark.parametrize(
    ("schema", "sql"),
    [
        ("CREATE TRIGGER copy AFTER UPDATE ON A BEGIN DELETE FROM b WHERE id = new.id; END", "UPDATE a SET n = 0 - ?1"),
        ("CREATE TABLE child (id REFERENCES A ON DELETE CASCADE)", "DELETE FROM a"),
        ("CREATE TABLE child (id REFERENCES a (n) ON UPDATE SET NULL)", "UPDATE a SET n = 0 - ?1"),
        ("CREATE TABLE child (id REFERENCES a ON DELETE SET NULL)", "REPLACE INTO a SELECT id, n FROM a"),
        ("CREATE VIRTUAL TABLE words USING fts5(id)", "DELETE FROM words"),
    ],
)
def test_counters_leave_out_indirect_changes_as_in_sqlite3(db, schema, sql):
    db.executescript(f"PRAGMA foreign_keys = ON; {TABLES} {schema}")
    for table in ("a (id, n)", "b (id, n)", "child (id)", "words (id)"):
        if table[0] in "ab" or table.split()[0] in schema:
            db.executemany(f"INSERT INTO {table} SELECT ?1{', ?1' * table.count(',')}", [(n,) for n in range(1, 41)])

    assert db.executemany(f"{sql} WHERE id = ?1", [(n,) for n in range(1, 51)]).rowcount == 40


@pytest.mark.parametrize("is_changed", [False, True])
def test_joined_writes_are_replayed_only_if_they_change_as_many_rows(db, empty, lose, is_changed):
    async def interfere():
        async with await dbaccessor.connect_async(**empty) as other:
            await other.execute("DELETE FROM a WHERE id = ?", (50 * is_changed,))

    db.executescript(f"{TABLES} BEGIN; {';'.join(f'INSERT INTO a VALUES ({n}, {n})' for n in MANY)}; COMMIT")
    db.executemany("UPDATE a SET n = n + 5000 WHERE id = ?", [(n,) for n in MANY])
    lost = lose(b"DELETE FROM b", arrives=True, then=lambda _: asyncio.run(interfere()))

    with pytest.raises(dbapi.Unavailable, match="different result") if is_changed else contextlib.nullcontext():
        db.execute("DELETE FROM b")
        db.commit()

    db.rollback()
    assert lost and db.execute("SELECT count(*) FROM a WHERE n = id + 5000").fetchone() == (0 if is_changed else 1000,)


def test_asyncio_shares_requests_and_keeps_its_counters(db, empty, monkeypatch):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database, database.transaction() as tx:
            assert (await tx.executemany("INSERT INTO a VALUES (?, ?)", [(n, n) for n in MANY])).rows_affected == 1000
            assert (await tx.query("SELECT changes(), last_insert_rowid()")).one() == (1, 1000)
            assert (await tx.executemany("DELETE FROM a WHERE id = ?", [(2 * n,) for n in MANY])).rows_affected == 500
            await tx.executescript(";".join(f"INSERT INTO b VALUES ({n}, 'x')" for n in MANY))
            with pytest.raises(errors.Refused, match="value 2"):
                await tx.executemany("INSERT INTO c VALUES (?, ?)", [*ROWS[:9], (0, object()), *ROWS[9:]])

    db.executescript(TABLES)
    requests = request_counts.watch(monkeypatch)

    asyncio.run(story())

    assert len(requests) < 250
    assert [db.execute(f"SELECT count(*) FROM {table}").fetchone()[0] for table in "abc"] == [500, 1000, 9]


@pytest.mark.parametrize("failing", [2, 3, 40])
def test_rows_that_were_taken_back_leave_no_rowid(db, empty, failing):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database, database.transaction() as tx:
            with pytest.raises(errors.ConstraintFailed):
                await tx.executemany("INSERT INTO a VALUES (?, ?)", [(n, 1 if n == failing else n) for n in MANY])
            return (await tx.query("SELECT last_insert_rowid()")).scalar()

    db.executescript(TABLES)

    assert asyncio.run(story()) == failing - 1


def test_asyncio_row_cannot_hide_the_foreign_key_violation_of_an_earlier_one(db, empty):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.executemany("INSERT INTO node VALUES (?, ?)", [(n, n + (n == 5)) for n in range(20)])

    db.execute("CREATE TABLE node (id INTEGER PRIMARY KEY, parent REFERENCES node)")

    with pytest.raises(errors.ConstraintFailed):
        asyncio.run(story())


@pytest.mark.parametrize(("verb", "clause"), [("INSERT OR ROLLBACK", ""), ("INSERT", "ON CONFLICT ROLLBACK")])
def test_later_row_cannot_roll_back_the_rows_before_a_foreign_key_violation(db, empty, verb, clause):
    rows = [(1, 1), (2, 1), (3, 99), (4, 1), (1, 1), (6, 1), (7, 1)]

    async def story():
        async with await dbaccessor.connect_async(**empty) as database, database.transaction() as tx:
            with pytest.raises(errors.ConstraintFailed, match="FOREIGN KEY"):
                await tx.executemany(f"{verb} INTO child VALUES (?, ?)", rows)

    db.executescript(f"{TABLES} INSERT INTO a VALUES (1, 1); CREATE TABLE child (id UNIQUE {clause}, p REFERENCES a)")

    asyncio.run(story())

    assert db.execute("SELECT * FROM child").fetchall() == rows[:2]


@pytest.mark.parametrize(
    ("schema", "is_batched"),
    [
        ("CREATE TABLE other (rollback_of, state CHECK (state IN ('deploy', 'rollback')))", True),
        ("CREATE TRIGGER other AFTER DELETE ON t BEGIN SELECT 1 AS rollback_of; END", True),
        ("CREATE TABLE other (id UNIQUE on conflict/**/rollback)", False),
        ("CREATE TRIGGER other AFTER DELETE ON t BEGIN UPDATE OR\nROLLBACK t SET n = 1; END", False),
    ],
)
def test_only_a_rollback_clause_in_the_schema_prevents_a_series(connect, monkeypatch, schema, is_batched):
    db = connect()
    db.executescript(schema)
    sends = count_sends(monkeypatch, SyncConnection)

    db.executemany(UPDATE, ROWS[:50])

    assert (sum(sends) < MAX_SENDS) == is_batched


def test_small_batch_does_not_read_every_foreign_key(connect, lose):
    lost = lose(b"pragma_foreign_key_list", arrives=True)

    assert connect(foreign_keys=True).executemany(UPDATE, ROWS[:20]).rowcount == 20
    assert not lost


ENDLESS = "(WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT {}) SELECT count(*) FROM s)"


@pytest.mark.parametrize(
    "later", [f"UPDATE a SET n = {ENDLESS.format(-1)}", f"INSERT INTO b SELECT {ENDLESS.format(-1)}, 1"]
)
def test_script_does_not_run_a_slow_statement_after_a_failing_one(db, empty, later):
    inserts = ";".join(f"INSERT INTO a VALUES ({n}, {n})" for n in (1, 2, 3, 1, 5, 6))
    db.executescript(TABLES)

    with contextlib.closing(dbaccessor.connect(**empty, statement_seconds=5)) as other:
        with pytest.raises(dbapi.IntegrityError):
            other.executescript(f"BEGIN; {inserts}; {later}; {inserts}; COMMIT")
        other.commit()

    assert db.execute("SELECT id FROM a ORDER BY id").fetchall() == [(1,), (2,), (3,)]


@pytest.mark.parametrize("like_sqlite3", [False, True])
def test_error_of_an_earlier_row_wins_over_a_timeout_and_fails_the_commit(connect, like_sqlite3):
    db = connect(statement_seconds=1, like_sqlite3=like_sqlite3)
    rows = [(1, 1), (2, 2), (1, 3), (-1, 4), (5, 5)]

    with pytest.raises(sqlite3.IntegrityError if like_sqlite3 else dbapi.IntegrityError, match="UNIQUE"):
        db.executemany(f"UPDATE t SET n = {ENDLESS.format('?')} WHERE id = ?", rows)

    with pytest.raises(dbapi.Unavailable, match="UNIQUE"):
        db.commit()


def watch_timeouts(monkeypatch):
    """Return a list that receives each timeout that a series sets."""
    timeouts, note = [], SyncConnection.note_progress
    monkeypatch.setattr(
        SyncConnection, "note_progress", lambda self, seconds: timeouts.append(seconds) or note(self, seconds)
    )
    return timeouts


def test_joined_writes_extend_the_timeout_by_a_second_each(db, monkeypatch):
    db.executescript(TABLES)
    timeouts = watch_timeouts(monkeypatch)

    db.executemany("DELETE FROM a WHERE id = ?", [(n,) for n in MANY])

    assert 300 < max(timeouts) <= 300 + 63


def test_writes_run_alone_until_one_is_fast(db, monkeypatch):
    def send_slowly(connection, data, send=SyncConnection.send):
        if b"DELETE FROM a" in data:
            counts.append(data.count(b"DELETE FROM a"))
            time.sleep(batching._SLOW_WRITE_SECONDS * (len(counts) <= 2))
        send(connection, data)

    counts = []
    db.executescript(TABLES)
    monkeypatch.setattr(SyncConnection, "send", send_slowly)

    db.executemany("DELETE FROM a WHERE id = ?", [(n,) for n in MANY])

    assert counts[:3] == [1, 1, 1] and len(counts) < MAX_SENDS


def test_joined_writes_of_one_series_fit_in_the_socket_buffers(db, monkeypatch):
    sizes, send = [], SyncConnection.send
    db.executescript(TABLES)
    monkeypatch.setattr(SyncConnection, "send", lambda self, data: sizes.append(len(data)) or send(self, data))

    db.executemany("DELETE FROM a WHERE n = ?", [("x" * 400,)] * 2000)

    assert 100_000 < max(sizes) < 200_000


@pytest.mark.parametrize("is_joined", [False, True])
def test_only_joined_writes_are_resent_after_a_long_run(db, monkeypatch, is_joined):
    async def read_joined(connection, call, seconds, read=series._read_joined):
        doomed.append(is_joined)
        response = await read(connection, call, seconds)
        doomed.append(not is_joined)
        return response

    async def receive(connection, receive=SyncConnection.receive):
        if any(doomed) and not lost:
            lost.append(connection)
            connection.led_at = connection.asked_at + 2 * wire_connection.SLOW_STATEMENT_SECONDS
            raise Disconnected("lost")
        return await receive(connection)

    doomed, lost = [], []
    db.executescript(TABLES)
    monkeypatch.setattr(series, "_read_joined", read_joined)
    monkeypatch.setattr(SyncConnection, "receive", receive)

    with contextlib.nullcontext() if is_joined else pytest.raises(dbapi.Unavailable, match="not resent"):
        db.executemany("DELETE FROM a WHERE id = ?", [(n,) for n in range(50)])

    assert lost
