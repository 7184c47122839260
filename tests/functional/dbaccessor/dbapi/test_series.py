"""A series of writes leaves the rows and counters that sqlite3 leaves, and is replayed on any leader."""

import asyncio
import contextlib
import sqlite3

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.dqlite.protocol import base_connection
from injection import request_counts
from injection.lost_requests import lose as lose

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
    "comments and queries": [
        f"/* ; {n} */ WITH v(n) AS (VALUES ({n})) -- changes;\nINSERT INTO a SELECT n, 'ä{n}' LIKE NULL FROM v"
        for n in MANY
    ],
    "row 0 after an earlier transaction": [
        *("INSERT INTO a VALUES (7, 7)", "COMMIT", "BEGIN", "DELETE FROM b", "INSERT INTO a VALUES (0, 0)"),
        *("INSERT INTO b VALUES (1, 1)", "SELECT 1"),
    ],
    "only updates": [
        "INSERT INTO a VALUES (7, 7)",
        "COMMIT",
        "BEGIN",
        *["UPDATE a SET n = 1"] * 9,
    ],
    "longer than one request": [f"INSERT INTO a VALUES ({n}, '{'ä;' * 300}{n}')" for n in MANY],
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
    "no-break space": [*SCRIPTS["inserts"][:9], 'CREATE TABLE "a\xa0" (n)', "DELETE FROM a\xa0", "SELECT 1"],
    "other statements": [
        sql.format(n)
        for n in range(1, 9)
        for other in ("SAVEPOINT s", "DROP TABLE IF EXISTS d", "SELECT 1", "DELETE FROM b RETURNING 1", "ROLLBACK TO s")
        for sql in ("INSERT INTO b VALUES (total_changes(), {})", "INSERT INTO a (n) VALUES (NULL)", other)
    ],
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


def test_script_reads_the_counters_of_its_own_connection(empty, db):
    """Both connections take the same connection to the leader from the pool."""
    with contextlib.closing(dbaccessor.connect(**empty, like_sqlite3=True)) as other:
        other.executescript(f"{TABLES} BEGIN; INSERT INTO a VALUES (7, 7); INSERT INTO a VALUES (8, 8); COMMIT")

    db.executescript(f"BEGIN; {'INSERT INTO b VALUES (total_changes(), last_insert_rowid());' * 3} COMMIT")

    assert db.execute("SELECT * FROM b ORDER BY id").fetchall() == [(0, 0), (1, 0), (2, 0)]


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
def test_series_is_replayed_only_if_it_changes_as_many_rows(db, empty, lose, is_changed):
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
            with pytest.raises(errors.Refused, match="value 1"):
                await tx.executemany("INSERT INTO c VALUES (?, 1)", [(n if n != 9 else object(),) for n in MANY])

    db.executescript(TABLES)
    requests = request_counts.watch(monkeypatch)

    asyncio.run(story())

    assert len(requests) < 250
    assert [db.execute(f"SELECT count(*) FROM {table}").fetchone()[0] for table in "abc"] == [500, 1000, 8]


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


def test_later_row_cannot_hide_a_violation_by_adopting_an_old_orphan(db):
    db.executescript(
        """
        CREATE TABLE customer (id INTEGER PRIMARY KEY); INSERT INTO customer VALUES (1);
        CREATE TABLE orders (id INTEGER PRIMARY KEY, customer REFERENCES customer);
        CREATE TABLE line (order_id REFERENCES orders); INSERT INTO line VALUES (10);
        PRAGMA foreign_keys = ON
        """
    )

    with pytest.raises(sqlite3.IntegrityError, match="FOREIGN KEY"):
        db.executemany("INSERT INTO orders VALUES (?, ?)", [(n, 999 if n == 5 else 1) for n in range(1, 21)])

    assert db.execute("SELECT id FROM orders").fetchall() == [(1,), (2,), (3,), (4,)]


def test_trigger_sees_the_sequence_of_each_row(db):
    db.executescript(
        """
        CREATE TABLE invoice (id INTEGER PRIMARY KEY AUTOINCREMENT, total); CREATE TABLE journal (invoice);
        CREATE TRIGGER note BEFORE INSERT ON invoice BEGIN
            INSERT INTO journal SELECT ifnull(max(seq), 0) + 1 FROM sqlite_sequence;
        END
        """
    )

    db.executemany("INSERT INTO invoice (total) VALUES (?)", [(n,) for n in MANY])

    assert db.execute("SELECT * FROM journal").fetchall() == [(n,) for n in MANY]


def test_script_cannot_use_a_replaced_collation_after_its_first_write(db):
    db.executescript(f"{TABLES} INSERT INTO a VALUES (1, 'x'), (2, 'X')")
    db.create_collation("NOCASE", lambda left, right: (left > right) - (left < right))

    with pytest.raises(sqlite3.NotSupportedError, match="nocase is defined in Python"):
        db.executescript("BEGIN; CREATE TABLE d (n); DELETE FROM d; DELETE FROM a WHERE n = 'x' COLLATE NOCASE; END")


def act_as_older_leader(monkeypatch):
    """From now on, new connections find that the node does not run a series."""
    monkeypatch.setattr(base_connection, "PROTOCOL_QUERY", "SELECT no_such_function()")


@pytest.mark.parametrize("is_older_at_first", [False, True])
def test_older_leader_runs_and_replays_the_writes_one_by_one(db, lose, monkeypatch, request, is_older_at_first):
    def run(db):
        db.executescript(f"BEGIN; {';'.join(SCRIPTS['comments and queries'][:20])};")
        with pytest.raises(sqlite3.IntegrityError):
            db.executemany("INSERT INTO a (n) VALUES (?)", [(n % 20,) for n in range(30)])
        db.execute("DELETE FROM c")
        db.commit()

    db.executescript(TABLES)
    lose(b"BEGIN IMMEDIATE" if is_older_at_first else b"DELETE FROM c", arrives=False)
    act_as_older_leader(monkeypatch)
    request.addfinalizer(dbaccessor.close_all)  # The pool's connections would still treat the leader as older.
    requests = request_counts.watch(monkeypatch)

    assert outcome(db, run) == outcome_in_sqlite3(run)
    assert len(requests) > 40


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
