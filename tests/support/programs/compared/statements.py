"""Programs with one thread on a connection of the DB-API. They also run in a job."""

import contextlib
import datetime
import decimal
import enum
import itertools
import sqlite3

from programs.compared import scripts
from programs.compared.facts import attempt, note

_INSERT = "INSERT INTO item (name) VALUES (?)"
_NAMES = "SELECT name FROM item ORDER BY id"
_COUNTERS = "SELECT last_insert_rowid(), changes(), total_changes()"


def _open(connect):
    db = connect()
    db.execute("PRAGMA foreign_keys = ON")
    db.executescript(scripts.SCHEMA)
    return db


def _play(db, lines):
    for sql in lines:
        attempt(sql, db.execute, sql)
        note(f"in_transaction after {sql}", db.in_transaction)
    attempt("commit", db.commit)


def writes(connect):
    _play(_open(connect), scripts.WRITES)


def failures(connect):
    _play(_open(connect), scripts.FAILURES)


def definitions(connect):
    _play(_open(connect), scripts.DEFINITIONS)


def queries(connect):
    _play(_open(connect), scripts.QUERIES)


def queries_after_a_write(connect):
    db = _open(connect)
    for sql in scripts.QUERIES:
        db.execute("BEGIN")
        db.execute(_INSERT, ["uncommitted"])
        attempt(sql, db.execute, sql)
        db.execute("ROLLBACK")


def lastrowid(connect):
    db = _open(connect)
    for sql in scripts.WRITES:
        note(sql, db.execute(sql).lastrowid)
    note("SELECT", db.execute(_NAMES).lastrowid)
    note("executemany", db.executemany(_INSERT, zip("uvwxyz")).lastrowid)
    db.commit()


def lastrowid_of_one_cursor(connect):
    cursor = _open(connect).cursor()
    for sql in scripts.WRITES:
        note(sql, cursor.execute(sql).lastrowid)
    cursor.connection.commit()


def counters(connect):
    db = _open(connect)
    for sql in scripts.WRITES:
        db.execute(sql)
        attempt(sql, db.execute, _COUNTERS)
    note("total_changes", db.total_changes)
    db.commit()


def parameters(connect):
    db = _open(connect)
    values = {
        "bool": True,
        "largest": 2**63 - 1,
        "too large": 2**63,
        "infinite": float("-inf"),
        "NaN": float("nan"),
        "NUL": "a\0b",
        "surrogate": "\ud800",
        "no bytes": b"",
        "bytearray": bytearray(b"\0\xff"),
        "memoryview": memoryview(b"ab"),
        "long": "é" * 600_000,
        "date": datetime.date(2020, 1, 2),
        "datetime": datetime.datetime(2020, 1, 2, 3, 4, 5, 6, datetime.UTC),
        "decimal": decimal.Decimal("1.5"),
        "enum": enum.IntEnum("Size", "SMALL").SMALL,
        "list": [1],
    }
    for name, value in values.items():
        attempt(f"read {name}", db.execute, "SELECT ?1, typeof(?1)", [value])
        attempt(f"write {name}", db.execute, "INSERT INTO audit (what) VALUES (?)", [value])
        db.commit()
    attempt("named", db.execute, "INSERT INTO audit (what) VALUES (:a || @b || :a)", {"a": 1, "b": 2, "c": 3})
    attempt("numbered", db.execute, "INSERT INTO audit (what) VALUES (?3 || ?1)", [1, 2, 3])
    attempt("many", db.execute, f"DELETE FROM item WHERE id IN ({','.join('?' * 32766)})", list(range(2, 32768)))
    attempt("too many", db.execute, _INSERT, [1, 2])
    db.commit()


def reused_buffer(connect):
    def rows():
        for buffer[0] in range(8):
            yield row

    db = _open(connect)
    buffer = bytearray(1)
    row = [buffer]
    for each in rows():
        db.execute("INSERT INTO audit (what) VALUES (?)", each)
    db.executemany("INSERT INTO audit (what) VALUES (+?)", rows())
    db.commit()


def executemany(connect):
    db = _open(connect)
    for kind, sql in (("plain", _INSERT), ("computed", "INSERT INTO item (name) VALUES (lower(?))")):
        for flaw, row in (("duplicate", ["nut"]), ("bad value", [{}]), ("sound", [None])):
            for source in (list, iter):
                label = f"{kind} {flaw} {source.__name__}"
                rows = source([row if n == 6 else [f"{label} {n}"] for n in range(12)])
                attempt(label, db.executemany, sql, rows)
                note(f"rows left after {label}", len(list(rows)))
                db.commit()
    attempt("update", db.executemany, "UPDATE item SET n = n + 1 WHERE id <= ?", [[n] for n in range(9)])
    attempt("counters after the update", db.execute, "SELECT changes()")
    attempt("linked", db.executemany, "INSERT INTO audit (what) VALUES (last_insert_rowid() + ?)", [[0]] * 6)
    attempt("returning", db.executemany, f"{_INSERT} RETURNING id", zip("abcdef"))
    attempt("no rows", db.executemany, _INSERT, [])
    attempt("query", db.executemany, "SELECT ?", [[1]])
    attempt("raising iterator", db.executemany, _INSERT, ([60 // n] for n in range(6, -1, -1)))
    reading = (db.execute("SELECT count(*) FROM audit").fetchone() for _ in range(8))
    attempt("reading iterator", db.executemany, "INSERT INTO audit (what) VALUES (+?)", reading)
    attempt("from a cursor", db.executemany, "INSERT INTO tag VALUES (?)", db.execute("SELECT id FROM item"))
    db.commit()


def transactions(connect):
    db = _open(connect)
    other = connect()
    stories = {
        "savepoints": "BEGIN; W; SAVEPOINT a; W; SAVEPOINT b; W; ROLLBACK TO a; W; RELEASE b; RELEASE a; COMMIT",
        "outer savepoint": "SAVEPOINT a; W; ROLLBACK TO a; W; RELEASE a",
        "twice": "BEGIN IMMEDIATE; W; BEGIN; END; COMMIT; ROLLBACK",
        "or rollback": "BEGIN; W; INSERT OR ROLLBACK INTO item (id) VALUES (1); W; COMMIT",
        "deferred key": "BEGIN; W; INSERT INTO child (later) VALUES (99); COMMIT; DELETE FROM child; COMMIT",
        "mended key": "BEGIN; INSERT INTO child (later) VALUES (50); INSERT INTO item (id) VALUES (50); COMMIT",
        "deferred key alone": "INSERT INTO child (later) VALUES (99); COMMIT",
        "temporary": "BEGIN; W; CREATE TEMP TABLE t AS SELECT 1; SELECT * FROM t; DROP TABLE t; COMMIT",
        "undone table": "BEGIN; W; CREATE TABLE undone (a); ROLLBACK; SELECT * FROM undone",
        "query_only": "PRAGMA query_only = ON; W; ROLLBACK; PRAGMA query_only = OFF; W; COMMIT",
    }
    for name, story in stories.items():
        for n, sql in enumerate(story.split("; ")):
            attempt(f"{name} {n} {sql}", db.execute, *((_INSERT, [f"{name} {n}"]) if sql == "W" else (sql,)))
            note(f"{name} {n} leaves", (db.in_transaction, other.execute("SELECT count(*) FROM item").fetchone()))
        db.rollback()


def blocks(connect):
    db = _open(connect)
    with contextlib.suppress(KeyError), db:
        db.execute(_INSERT, ["raised"])
        raise KeyError
    with db:
        db.execute(_INSERT, ["ended"])
    attempt("script", db.executescript, "INSERT INTO tag VALUES ('a'); INSERT INTO tag VALUES ('a'); DELETE FROM item")
    db.commit()
    db.close()
    attempt("closed", db.execute, _NAMES)


def fetching(connect):
    db = _open(connect)
    db.executemany(_INSERT, [[n] for n in range(2500)])
    db.commit()
    cursor = db.execute(_NAMES)
    rows = iter(cursor)
    note("is its own iterator", rows is cursor)
    note("mixed", [next(rows), cursor.fetchone(), cursor.fetchmany(2), next(rows), next(cursor), cursor.fetchmany()])
    note("slices", [list(itertools.islice(cursor, 700))[-1] for _ in range(2)])
    cursor.row_factory = lambda _, row: row[0]
    note("another row_factory", next(rows))
    db.execute("DELETE FROM item WHERE id > 2400")
    db.commit()
    note("the rest", len(list(rows)))
    cursor.execute(_NAMES)
    attempt("an ended iterator after execute", next, rows)
    rows = iter(cursor.execute(_NAMES))
    next(rows)
    cursor.execute("SELECT 'again' UNION ALL SELECT 'more'")
    attempt("an iterator after execute", next, rows)
    cursor.close()
    attempt("an iterator after close", next, rows)
    db.row_factory = sqlite3.Row
    db.text_factory = bytes
    attempt("factories", lambda: dict(db.execute("SELECT * FROM item").fetchone()))
    rows = iter(db.execute(_NAMES))
    next(rows)
    db.close()
    attempt("an iterator of a closed connection", lambda: tuple(next(rows)))
