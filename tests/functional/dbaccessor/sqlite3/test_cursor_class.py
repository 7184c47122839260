"""During a redirection, `sqlite3.Cursor` serves both replicated and local databases."""

import abc
import contextlib
import sqlite3

import pytest

from dbaccessor.sqlite3 import redirect


def use_library(file):
    """Define and use cursors that call their base classes by name."""

    class Formatting(sqlite3.Cursor, abc.ABC):
        __slots__ = ["owner"]

        def execute(self, sql, parameters=()):
            return sqlite3.Cursor.execute(self, sql.replace("%s", "?"), parameters)

    class Eager(Formatting):
        def __init__(self, connection):
            Formatting.__init__(self, connection)
            self.rows = []

        def execute(self, *arguments):
            Formatting.execute(self, *arguments)
            self.rows = Formatting.fetchall(self)
            return self

    with contextlib.closing(sqlite3.connect(file)) as db:
        plain = sqlite3.Cursor(db)
        sqlite3.Cursor.executescript(db.cursor(), "CREATE TABLE t (a)")
        sqlite3.Cursor.executemany(plain, "INSERT INTO t VALUES (?)", [(n,) for n in range(20)])
        yield plain.rowcount, Eager(db).execute("INSERT INTO t VALUES (%s)", [20]).lastrowid
        yield db.cursor(Eager).execute("SELECT a FROM t WHERE a > %s", [18]).rows
        cursor = db.cursor(Formatting).execute("SELECT a FROM t")
        yield cursor.description, cursor.fetchone(), cursor.fetchmany(2), list(cursor)
        yield [isinstance(it, kind) for it in (cursor, db.cursor(), db) for kind in (sqlite3.Cursor, Formatting)]
        yield issubclass(type(db.cursor()), sqlite3.Cursor), issubclass(Formatting, Eager)
        sqlite3.Cursor.close(cursor)
        with pytest.raises(sqlite3.ProgrammingError, match="closed cursor"):
            cursor.fetchone()


@pytest.mark.parametrize("name", ["redirected.db", "local.db"])
def test_a_cursor_may_call_its_base_class_by_name(empty, tmp_path, name):
    standard_class = sqlite3.Cursor
    expected = list(use_library(":memory:"))

    with redirect(tmp_path / "redirected.db", **empty):
        assert list(use_library(tmp_path / name)) == expected

    assert sqlite3.Cursor is standard_class
