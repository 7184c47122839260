"""BOOLEAN and date columns keep their declared types. Only independent Dqlite clients get their values converted."""

import contextlib
import sqlite3

import pytest

import dbaccessor
from clusters.embedded_members import Members
from clusters.wire_link import WireLink
from dbaccessor import dbapi
from dbaccessor.dqlite.protocol import base_connection
from dbaccessor.sql import time_zone, values
from message_facts import with_facts
from samples import releases

SCHEMA = "CREATE TABLE t (a BOOLEAN, b date, c 'DateTime'); ALTER TABLE t ADD d TIMESTAMP"
INSERT = "INSERT INTO t VALUES (?1, ?1, ?1, ?1)"
ROWS = [(value,) for value in (None, 0, 1, -2, "", "2026-01-02", 1.5, b"")]
TYPES = "SELECT group_concat(lower(type), ' ') FROM pragma_table_info('t')"


def fill(db):
    db.executescript(SCHEMA)
    db.executemany(INSERT, ROWS)
    db.commit()


def read(db, sql="SELECT * FROM t"):
    return repr([tuple(row) for row in db.execute(sql)])


@pytest.fixture
def file():
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        fill(database)
        yield database


@pytest.mark.parametrize("place", ["leader", "replica"])
def test_the_schema_and_the_values_are_those_of_a_file(alone, empty, file, place):
    arguments = empty if place == "leader" else {"directory": alone.root / "0"}
    with contextlib.closing(dbaccessor.connect(**arguments, autocommit=True)) as db:
        fill(db)

        for sql in (
            "SELECT * FROM t",
            "SELECT sql FROM sqlite_schema WHERE name = 't'",
            "SELECT name FROM pragma_table_info('t') WHERE type = 'TIMESTAMP'",
            "UPDATE t SET a = a RETURNING *",
            "UPDATE t SET a = 2 WHERE rowid = 1 RETURNING a",
        ):
            assert read(db, sql) == read(file, sql)


def test_only_a_client_that_has_not_declared_itself_gets_converted_values(nodes):
    nodes.found()
    with WireLink(nodes.socket_name(0)) as independent, WireLink(nodes.socket_name(0)) as own:
        independent.run("CREATE TABLE t (a BOOLEAN); INSERT INTO t VALUES (NULL)")
        own.query(base_connection.DECLARE_READER, time_zone.current())

        assert own.query("SELECT a FROM t") == [(None,)]
        with pytest.raises(values.Ambiguous):
            independent.query("SELECT a FROM t")


@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
def test_no_value_is_wrong_during_an_upgrade_or_after_a_rollback(tmp_path, released, file):
    check = f"assert repr([tuple(row) for row in db.execute('SELECT * FROM t')]) == {read(file)!r}"
    with Members(tmp_path / "members", count=1, block=80) as members:
        members.form(library=released)
        db = members.connect(autocommit=True)
        fill(db)
        assert db.execute(TYPES).scalar() == "boolean(0) date(0) datetime(0) timestamp(0)"
        assert read(db) == read(file)
        members.run_program(check, library=released)

        members.kill(0)
        members.form()
        assert read(db) == read(file)
        db.execute("DROP TABLE t")
        fill(db)
        assert db.execute(TYPES).scalar() == "boolean date datetime timestamp"
        members.run_program(check, library=released)

        members.kill(0)
        members.form(library=released)
        with pytest.raises(dbapi.Error, match=with_facts("0.11.0", "NULL", "+name")):
            read(db)
        assert read(db, "SELECT +a, +b, +c, +d FROM t") == read(file)
