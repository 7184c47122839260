"""`dbaccessor sql` stores what SQLite would store, and fails unless it has done all its work."""

import contextlib
import io
import json
import os
import subprocess
import sys

import pytest

import dbaccessor
from dbaccessor.cli import entry_point
from injection import request_counts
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


def test_dump_takes_few_requests_and_reports_each_row_count(load, db, monkeypatch):
    values = ["NULL", "-1.5e3", "'it''s;'", "X'00ff'", r"unistr('a\u000ab')", r"replace('a\nb','\n',char(10))"]
    inserts = [f"INSERT INTO t VALUES({n},{values[n % 6]});" for n in range(1200)]
    requests = request_counts.watch(monkeypatch)

    status, output, _ = load("\n".join(["BEGIN;", "CREATE TABLE t (a, b);", *inserts, "COMMIT;"]))

    assert (status, output) == (0, "rows changed: 1\n" * 1200) and len(requests) < 150
    stored = [b for (b,) in db.execute("SELECT b FROM t ORDER BY a")]
    assert stored == [None, -1500, "it's;", b"\0\xff", "a\nb", "a\nb"] * 200


@pytest.mark.parametrize(
    ("column", "statement", "counts"),
    [
        ("a UNIQUE ON CONFLICT IGNORE", "INSERT INTO t VALUES ({} / 2)", [1, 0] * 15),
        ("a UNIQUE", "INSERT OR IGNORE INTO t VALUES ({} / 2)", [1, 0] * 15),
        ("a", "INSERT INTO t VALUES ({}), (1)", [2] * 30),
        ("a", "INSERT INTO t VALUES ({}) UNION ALL VALUES (1)", [2] * 30),
        ("a", "DELETE FROM t WHERE a = {}", [0] * 30),
    ],
)
def test_batched_statement_reports_its_own_row_count(load, column, statement, counts):
    script = ["BEGIN", f"CREATE TABLE t ({column})", *map(statement.format, range(30)), "COMMIT"]

    _, output, _ = load(";\n".join(script), "--format", "json")

    assert [json.loads(line)["rows-affected"] for line in output.splitlines()] == [0, 0, *counts, 0]


def test_error_in_a_batch_names_its_own_line(load):
    inserts = [f"INSERT INTO t VALUES({n % 700});" for n in range(1000)]

    status, output, error = load("\n".join(["BEGIN;", "CREATE TABLE t (a UNIQUE);", *inserts, "COMMIT;"]))

    assert (status, output.count("rows changed")) == (1, 700) and has_facts(error, "line 703", "UNIQUE")


def test_statement_runs_before_more_input_arrives(alone, empty):
    command = [sys.executable, "-m", "dbaccessor", "sql", "--write", alone.root / "0"]
    environment = {**os.environ, "PYTHONUNBUFFERED": "1"}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, env=environment) as shell:
        shell.stdin.write(b"BEGIN; CREATE TABLE t (a); INSERT INTO t VALUES (1);\n")

        assert shell.stdout.readline() == b"rows changed: 1\n"

        shell.stdin.write(b"COMMIT;\n")
    assert shell.returncode == 0
