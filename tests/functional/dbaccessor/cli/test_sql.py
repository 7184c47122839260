"""`dbaccessor sql` stores what SQLite would store, and fails unless it has done all its work."""

import contextlib
import io
import sys

import pytest

import dbaccessor
from dbaccessor.cli import entry_point
from message_facts import has_facts


@pytest.fixture
def load(alone, empty, monkeypatch, capsys):
    """Pipe a script into the command. Return the exit status, stdout and stderr."""

    def load(script, *options):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(script.encode())))
        return entry_point.main(["sql", "--write", *options, str(alone.root / "0")]), *capsys.readouterr()

    return load


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as db:
        yield db


@pytest.mark.parametrize(("setting", "invoices"), [("", 1), ("PRAGMA foreign_keys = ON;", 0)])
def test_foreign_keys_are_off_unless_the_script_enables_them(load, db, setting, invoices):
    db.executescript("""
        CREATE TABLE customer (id INTEGER PRIMARY KEY);
        CREATE TABLE invoice (customer REFERENCES customer ON DELETE CASCADE);
        INSERT INTO customer VALUES (1);
        INSERT INTO invoice VALUES (1);
    """)

    assert load(f"{setting} REPLACE INTO customer VALUES (1)")[0] == 0

    assert db.execute("SELECT count(*) FROM invoice").scalar() == invoices


@pytest.mark.parametrize("content", ["CREATE TABLE t (a); INSERT INTO t VALUES (1);", "/**** ERROR: (11) *****/"])
def test_dump_of_a_damaged_file_fails(load, db, content):
    status, _, error = load(f"BEGIN TRANSACTION;\n{content}\nROLLBACK; -- due to errors\nCREATE TABLE u (a);")

    assert status == 1 and has_facts(error, "line 3", "rolled back", ".recover")
    assert not db.execute("SELECT * FROM sqlite_schema WHERE name IN ('t', 'u')").fetchall()


def test_rollback_to_a_savepoint_is_not_a_failure(load):
    assert load("BEGIN; SAVEPOINT s; CREATE TABLE t (a); ROLLBACK TO s; COMMIT")[0] == 0
