"""`dbaccessor sql` and `export` with a client's certificate instead of a member's directory."""

import contextlib
import json
import sqlite3

import pytest

from dbaccessor import authority
from dbaccessor.backup import query_copy
from dbaccessor.cli import entry_point
from message_facts import has_facts

CONTENT = """
CREATE TABLE people (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, born DATETIME, is_new BOOLEAN);
INSERT INTO people VALUES (1, 'Ann "A", é', '2001-02-03', 2), (2, NULL, 7, 0), (9, 'deleted secret', 0, 0);
DELETE FROM people WHERE id = 9;
CREATE TABLE odd (a, b AS (typeof(a)) STORED);
INSERT INTO odd (rowid, a) VALUES (-5, x''), (3, 1.0), (4, 9e999),
    (70, CAST(x'ff' AS TEXT)), (71, 'a' || char(0) || 'b');
CREATE INDEX matching ON people (name REGEXP '^A');
CREATE VIRTUAL TABLE texts USING fts5 (body);
INSERT INTO texts VALUES ('green tea');
CREATE VIEW names AS SELECT name FROM people;
"""


@pytest.fixture
def run(capsys):
    def run(*words, status=0):
        actual_status = entry_point.main(list(map(str, words)))
        output = capsys.readouterr()
        assert actual_status == status, output
        return output.err if status else output.out

    return run


@pytest.fixture
def laptop(alone, empty, tmp_path, run):
    """The arguments for a read-only certificate, whose database has CONTENT."""
    run("sql", alone.root / "0", "--write", f"DROP VIEW IF EXISTS names; {CONTENT}")
    authority.sign_client(alone.root / "authority", tmp_path / "tls", database="main", read_only=True)
    return tmp_path / "tls", "--members", alone.addresses[0]


def dump(path):
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.text_factory = bytes
        schema = database.execute("SELECT name, sql FROM sqlite_schema ORDER BY name").fetchall()
        tables = ("people", "odd", "texts", "texts_data", "sqlite_sequence")
        return schema, [repr(database.execute(f"SELECT rowid, * FROM {table}").fetchall()) for table in tables]


def test_sql_prints_csv_and_json(run, laptop):
    query = "SELECT id, name FROM people"

    assert run("sql", *laptop, "--format", "csv", query) == '"id","name"\r\n1,"Ann ""A"", é"\r\n2,\r\n'
    assert json.loads(run("sql", *laptop, "--format", "json", query))["rows"] == [[1, 'Ann "A", é'], [2, None]]
    assert "formula" in run("sql", *laptop, "--format", "csv", "SELECT '=A1' AS a", status=1)


def test_csv_contains_no_row_counts(run, alone, laptop):
    script = "BEGIN; DELETE FROM people WHERE id = 2; SELECT id FROM people; COMMIT"

    assert run("sql", alone.root / "0", "--write", "--format", "csv", script) == '"id"\r\n1\r\n'


def test_the_member_refuses_a_write_and_another_database(run, laptop, tmp_path):
    assert "only permits reading" in run("sql", *laptop, "--write", "DELETE FROM people", status=1)
    assert "only grants access" in run("sql", *laptop, "--database", "controller", "SELECT 1", status=1)
    assert "only grants access" in run("export", *laptop, "--database", "controller", tmp_path / "copy", status=1)
    assert not (tmp_path / "copy").exists()


def test_only_a_certificate_that_may_write_is_told_to_add_the_option(run, alone, laptop):
    _, *members = laptop

    assert "only permits reading" in run("sql", *laptop, "DELETE FROM people", status=1)
    assert "add --write" in run("sql", alone.root / "client", *members, "DELETE FROM people", status=1)


@pytest.mark.parametrize("command", ["status", "databases"])
def test_other_commands_recognise_a_certificate_directory(run, alone, command):
    assert has_facts(run(command, alone.root / "client", status=1), "certificate", "sql", "export")


def test_export_gives_the_same_file_as_on_a_member(run, alone, laptop, tmp_path):
    run("export", alone.root / "0", tmp_path / "local")
    run("export", *laptop, tmp_path / "remote")

    assert dump(tmp_path / "remote") == dump(tmp_path / "local")
    assert b"deleted secret" not in (tmp_path / "remote").read_bytes()
    assert "member's machine" in run("export", *laptop, "--at", "2027-01-01", tmp_path / "past", status=1)
    assert "already exists" in run("export", *laptop, tmp_path / "remote", status=1)


def test_export_reads_one_snapshot_and_blocks_no_writer(run, alone, laptop, tmp_path, monkeypatch):
    write = query_copy.write

    def write_during_changes(source, file, _, release_source):
        with contextlib.closing(alone.connect(autocommit=True)) as writer:
            write(source, file, lambda _: writer.execute("INSERT INTO people (name) VALUES ('late')"), release_source)

    run("export", alone.root / "0", tmp_path / "before")
    monkeypatch.setattr(query_copy, "write", write_during_changes)
    run("export", alone.root / "client", "--members", alone.addresses[0], tmp_path / "remote")

    assert dump(tmp_path / "remote") == dump(tmp_path / "before")
    assert "late" in run("sql", *laptop, "SELECT name FROM people")


def test_the_certificate_names_the_default_database_and_its_directory_may_list_the_members(run, alone, tmp_path):
    authority.sign_client(alone.root / "authority", tmp_path, database="missing")

    assert has_facts(run("sql", tmp_path, "SELECT 1", status=1), "--members", str(tmp_path / "members"))
    (tmp_path / "members").write_text(alone.addresses[0])
    assert "database missing does not exist" in run("sql", tmp_path, "SELECT 1", status=1)


def test_members_requires_a_usable_certificate(run, alone, laptop):
    tls, *members = laptop
    (tls / "key.pem").chmod(0o644)

    assert "certificate directory" in run("sql", alone.root / "0", *members, "SELECT 1", status=1)
    assert "chmod 600" in run("sql", *laptop, "SELECT 1", status=1)
