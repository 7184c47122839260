"""`dbaccessor sql` stores what SQLite would store, and fails unless it has done all its work."""

import contextlib
import io
import sys

import pytest

import dbaccessor
from dbaccessor.cli import entry_point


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
