"""What both sets of rules have in common with sqlite3: the visible schema, parameters, counters and types."""

import array
import sqlite3

import pytest

from samples.sqlite3_stories import TABLE

pytestmark = pytest.mark.parametrize("like_sqlite3", [False, True])


def test_internal_tables_are_hidden(same, like_sqlite3):
    def story(db):
        db.executescript(f"{TABLE}; INSERT INTO t VALUES (1, 'a')")
        yield db.execute("SELECT type, name FROM sqlite_master").fetchall()
        yield sorted(row[1] for row in db.execute("PRAGMA table_list"))
        yield list(db.iterdump())

    same(story, like_sqlite3)


def test_nan_and_arrays_are_bound_as_in_sqlite3(same, like_sqlite3):
    values = [float("nan"), 1.5, array.array("h", [1, 2]), bytearray(b"a")]

    same(lambda db: [db.execute("SELECT ?", [value]).fetchall() for value in values], like_sqlite3)


def test_data_version_changes_with_a_commit_of_another_connection(connect, like_sqlite3):
    db = connect(like_sqlite3=like_sqlite3)
    before = db.execute("PRAGMA data_version").fetchone()
    assert db.execute("PRAGMA main.data_version;").fetchone() == before

    connect(autocommit=True).execute(TABLE)

    assert db.execute("PRAGMA data_version").fetchone() != before


def test_a_connection_is_an_instance_of_the_standard_class(connect, like_sqlite3):
    db = connect(like_sqlite3=like_sqlite3)

    assert isinstance(db, sqlite3.Connection)
    with pytest.raises(sqlite3.ProgrammingError, match="closed database"):
        sqlite3.Connection.execute(db, TABLE)


@pytest.mark.parametrize("isolation_level", ["", None])
def test_an_insert_without_a_rowid_keeps_lastrowid(same, like_sqlite3, isolation_level):
    def story(db):
        db.executescript(f"{TABLE}; CREATE TABLE keyed (name PRIMARY KEY) WITHOUT ROWID")
        for target in ("t (id) VALUES (7)", "keyed VALUES (1)", "t (id) VALUES (0)", "keyed VALUES (2)"):
            yield db.execute(f"INSERT INTO {target}").lastrowid
            db.commit()

    same(story, like_sqlite3, isolation_level=isolation_level)
