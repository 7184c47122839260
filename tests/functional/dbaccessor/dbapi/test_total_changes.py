"""`total_changes` includes triggers and foreign key actions, however a write is sent."""

import contextlib
import random
import sqlite3

import pytest

import dbaccessor
from injection.lost_requests import lose as lose

SCHEMA = """
    PRAGMA foreign_keys = ON;
    CREATE TABLE orders (id INTEGER PRIMARY KEY, note);
    CREATE TABLE line (orders REFERENCES orders ON DELETE CASCADE);
    CREATE TRIGGER fill AFTER INSERT ON orders BEGIN INSERT INTO line VALUES (new.id), (new.id); END;
    CREATE VIEW new_order AS SELECT id FROM orders;
    CREATE TRIGGER place INSTEAD OF INSERT ON new_order BEGIN INSERT OR IGNORE INTO orders (id) VALUES (new.id); END;
"""
WRITES = (
    "INSERT INTO new_order VALUES (?)",
    "REPLACE INTO orders (id) VALUES (?)",
    "INSERT INTO orders (id) VALUES (?) ON CONFLICT DO UPDATE SET note = 'again'",
    "UPDATE orders SET note = 'seen' WHERE id <= ?",
    "DELETE FROM orders WHERE id = ?",
)


def random_counts(db, seed):
    choose = random.Random(seed)
    db.executescript(SCHEMA)
    for _ in range(40):
        sql = choose.choice(WRITES)
        ids = [choose.randrange(1, 6) for _ in range(6)]
        way = choose.choice(["", " RETURNING id", " RETURNING 'text'", "many", "script"])
        if way == "many":
            db.executemany(sql, zip(ids))
        elif way == "script":
            db.executescript(f"BEGIN; {';'.join(sql.replace('?', str(n)) for n in ids)}; COMMIT")
        else:
            db.execute(sql + way, ids[:1]).fetchall()
        yield sql, way, db.total_changes, db.execute("SELECT total_changes(), changes()").fetchall()


@pytest.mark.parametrize(("isolation_level", "detect_types"), [("", 0), (None, 0), (None, sqlite3.PARSE_DECLTYPES)])
@pytest.mark.parametrize("like_sqlite3", [False, True])
def test_seeded_writes_are_counted_as_in_a_file(empty, like_sqlite3, isolation_level, detect_types):
    options = {"isolation_level": isolation_level, "detect_types": detect_types}

    with (
        contextlib.closing(sqlite3.connect(":memory:", **options)) as local,
        contextlib.closing(dbaccessor.connect(**empty, like_sqlite3=like_sqlite3, **options)) as db,
    ):
        assert list(random_counts(db, seed=like_sqlite3)) == list(random_counts(local, seed=like_sqlite3))
        db.executescript("DROP VIEW new_order; DROP TABLE line")


@pytest.mark.parametrize("arrives", [False, True])
@pytest.mark.parametrize("autocommit", [False, True])
def test_a_write_whose_response_is_lost_is_counted_once(empty, lose, autocommit, arrives):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=autocommit)) as db:
        db.executescript(SCHEMA)
        lost = lose(b"(id) VALUES (7)", arrives=arrives)

        cursor = db.execute("INSERT INTO orders (id) VALUES (7)")

        assert lost and (cursor.rowcount, db.total_changes) == (1, 3)
        db.executescript("DROP VIEW new_order; DROP TABLE line")
