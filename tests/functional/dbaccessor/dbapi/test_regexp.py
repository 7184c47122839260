"""A program's own `regexp` runs on the replica or not at all. The member's replaces only those of the frameworks."""

import contextlib
import functools
import re
import sqlite3

import pytest
import sqlalchemy
from django.db.backends.sqlite3._functions import _sqlite_regexp as of_django

from clusters import replica_writer
from clusters.embedded_members import Members
from dbaccessor import dbapi
from dbaccessor.client.local_reads import session
from dbaccessor.client.local_reads.reader import LocalReader

SCHEMA = "CREATE TABLE word (text); INSERT INTO word VALUES ('tea'), ('joker')"
FIND = "SELECT text FROM word WHERE text REGEXP ? ORDER BY rowid"
DELETE = "DELETE FROM word WHERE text NOT REGEXP ?"


def with_joker(pattern, text):
    """Differs from the member's for only one string."""
    return text == "joker" or re.search(pattern, text) is not None


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("three"), block=157) as members:
        members.form(local_reads=True)
        yield members


@pytest.fixture
def db(three):
    name, _ = replica_writer.new_database(three, SCHEMA)
    with contextlib.closing(replica_writer.connect(three.root / "0", name, wait_seconds=2)) as connection:
        yield connection


def find(db, pattern):
    return [text for (text,) in db.execute(FIND, [pattern])]


@pytest.mark.parametrize("function", [with_joker, functools.wraps(of_django)(lambda *both: with_joker(*both))])
def test_the_members_regexp_never_replaces_the_programs(db, monkeypatch, function):
    db.create_function("regexp", 2, function)

    assert find(db, "^t") == ["tea", "joker"]
    with db.transaction():
        assert find(db, "^t") == ["tea", "joker"]
    for call in (lambda: db.execute(DELETE, ["^t"]), lambda: db.executemany(DELETE, [["^t"]])):
        with pytest.raises(dbapi.NotSupportedError, match="regexp is defined in Python"):
            call()
    monkeypatch.setattr(LocalReader, "read", lambda *_: None)
    with pytest.raises(dbapi.Unavailable, match="needs the replica"):
        find(db, "^t")


@pytest.mark.parametrize("framework", ["django", "sqlalchemy"])
def test_a_frameworks_regexp_works_in_any_statement(db, monkeypatch, framework):
    db.executescript("CREATE INDEX with_x ON word (text) WHERE text REGEXP 'x'")
    monkeypatch.delattr(session.LocalReadSession, "run_on_replica")

    if framework == "django":
        db.create_function("regexp", 2, of_django)
    else:
        sqlalchemy.create_engine("sqlite://", module=sqlite3).dialect.on_connect()(db)

    assert find(db, "^t") == ["tea"]
    assert db.execute(DELETE, ["^t"]).rowcount == 1


def test_mlflows_regexp_runs_on_the_leader_and_is_false_for_null(db, monkeypatch):
    module = {"__name__": "mlflow.store.db.utils", "re": re}
    exec("def regexp(pattern, text): return text is not None and re.search(pattern, text) is not None", module)
    db.execute("INSERT INTO word VALUES (NULL)")
    monkeypatch.delattr(session.LocalReadSession, "run_on_replica")

    db.create_function("regexp", 2, module["regexp"])

    assert find(db, "^t") == ["tea"]
    assert db.execute(DELETE, ["^t"]).rowcount == 2
