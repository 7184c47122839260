"""With a replica, a query calls the program's `regexp`. Where that cannot run, the member's is used instead."""

import contextlib
import os
import re
import sqlite3

import pytest
from django.db.backends.sqlite3._functions import _sqlite_regexp as of_django

import dbaccessor
from clusters import replica_writer
from clusters.embedded_members import Members
from clusters.served_members import ready_member
from dbaccessor import dbapi
from dbaccessor.client.local_reads import session
from dbaccessor.client.local_reads.reader import LocalReader
from dbaccessor.dbapi import regexp

SCHEMA = """
CREATE TABLE word (text CHECK (text REGEXP '.'));
CREATE INDEX with_x ON word (text) WHERE text REGEXP 'x';
CREATE VIEW short AS SELECT text FROM word WHERE text REGEXP '^...$';
INSERT INTO word VALUES ('tea'), ('joker'), (NULL), (12);
"""
FIND = "SELECT text FROM word WHERE text REGEXP ? ORDER BY rowid"


def with_joker(pattern, text):
    """Differs from the member's only for a string that no sample contains. It fails for NULL and for numbers."""
    assert pattern != "forbidden"
    return text == "joker" or re.search(pattern, text) is not None


def ignoring_case(pattern, text):
    return re.search(pattern, text, re.IGNORECASE) is not None


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("three"), block=157) as members:
        members.form(local_reads=True)
        yield members


@pytest.fixture
def db(three):
    name, _ = replica_writer.new_database(three, SCHEMA)
    connection = replica_writer.connect(three.root / "0", name, detect_types=sqlite3.PARSE_DECLTYPES)
    connection.create_function("regexp", 2, with_joker)
    regexp.warn_of_stand_in.cache_clear()
    yield connection
    connection.close()


def find(db, pattern):
    return [text for (text,) in db.execute(FIND, [pattern])]


def test_a_query_calls_the_programs_own_function(db):
    assert find(db, "^t|2") == ["tea", "joker", 12]
    assert db.execute("SELECT twice('joker' REGEXP 'z')").scalar() == 2
    assert db.execute("SELECT text FROM short WHERE text REGEXP 't'").scalar() == "tea"
    with db.transaction():
        assert find(db, "^t") == ["tea", "joker"]
    with pytest.raises(dbapi.OperationalError, match="user-defined function"):
        find(db, "forbidden")
    with pytest.raises(dbapi.Error, match="no such column"):
        db.execute("SELECT missing REGEXP 'a'")


def test_function_is_sampled_only_when_the_builtin_must_replace_it(three):
    def recording(pattern, text):
        seen.append(text)
        return re.search(pattern, text) is not None

    seen = []
    name, _ = replica_writer.new_database(three, "CREATE TABLE word (text); INSERT INTO word VALUES ('tea')")
    with contextlib.closing(replica_writer.connect(three.root / "0", name)) as db:
        db.create_function("regexp", 2, recording)
        db.execute("UPDATE word SET text = 'regexp'")
        assert find(db, "^r") == seen == ["regexp"]

        assert db.execute("DELETE FROM word WHERE text REGEXP '^r'").rowcount == 1
        assert "banana" in seen
        seen.clear()
        db.execute("DELETE FROM word WHERE text REGEXP '^r'")
        assert seen == []


def test_defining_a_function_takes_no_write_lock(db):
    db.execute("BEGIN")

    db.create_function("regexp", 2, with_joker)

    assert db._session.transaction.replayable is None


def test_an_unsampled_function_that_differs_is_never_replaced(three, monkeypatch):
    name, _ = replica_writer.new_database(three, "CREATE TABLE word (text); INSERT INTO word VALUES ('Tea')")
    with contextlib.closing(replica_writer.connect(three.root / "0", name, wait_seconds=2)) as db:
        db.create_function("regexp", 2, ignoring_case)
        assert find(db, "^t") == ["Tea"]
        with pytest.raises(dbapi.OperationalError, match="user-defined function"):
            db.execute("SELECT NULL REGEXP 'a'")
        with db.transaction():
            assert find(db, "^t") == ["Tea"]

        db.create_function("regexp", 2, ignoring_case)
        with pytest.raises(dbapi.NotSupportedError, match="regexp is defined in Python"):
            db.executemany("DELETE FROM word WHERE text REGEXP ?", [["^t"]])

        db.create_function("regexp", 2, ignoring_case)
        monkeypatch.setattr(LocalReader, "read", lambda *_: None)
        with pytest.raises(dbapi.Unavailable, match="needs the replica"):
            find(db, "^t")


def test_builtin_regexp_is_used_for_writes_and_on_the_leader_and_logged_once(db, caplog):
    with db.transaction():
        find(db, "^t")
        assert "replaces yours" not in caplog.text
        assert db.execute("UPDATE word SET text = 'tax' WHERE text REGEXP '^t'").rowcount == 1
        assert find(db, "^t") == ["tax"]

    assert caplog.text.count("replaces yours") == 1


def test_a_query_waits_only_once_for_a_replica_that_does_not_answer(db, monkeypatch):
    attempts = []
    with monkeypatch.context() as patch:
        patch.setattr(session, "_SHORT_WAIT_SECONDS", 0.2)
        patch.setattr(LocalReader, "read", lambda self, database, query, moment: attempts.append(query.definitions))
        assert find(db, "^t") == ["tea"]
        attempts.clear()
        assert find(db, "^t") == ["tea"]

    assert len([definitions for definitions in attempts if definitions]) == 1


def test_transaction_is_replayed_only_if_the_builtin_regexp_gives_the_same_rows(db):
    def lose_connection_after(pattern):
        with db.transaction():
            db.execute("DELETE FROM word WHERE 0")
            found = find(db, pattern)
            db._session.transaction.replayable.connection.close()
            assert find(db, pattern) == found

    db.execute("DROP INDEX with_x")
    lose_connection_after("e")
    with pytest.raises(dbapi.Unavailable, match="different result"):
        lose_connection_after("^t")


def test_a_frameworks_function_takes_the_path_of_any_query_without_a_warning(db, monkeypatch, caplog):
    db.create_function("regexp", 2, of_django)
    monkeypatch.delattr(session.LocalSession, "run_here")

    assert find(db, "^t") == ["tea"]
    assert "replaces yours" not in caplog.text


def test_defining_a_regexp_does_not_wait_out_an_outage(tmp_path):
    with ready_member(tmp_path, f"127.83.{os.getpid() % 250}.1") as member:
        db = dbaccessor.connect(tmp_path, wait_seconds=3600)
        member.kill()
        member.wait()

        db.create_function("regexp", 2, with_joker)

        assert db._session._limits.wait_seconds == 3600
