"""The `dbaccessor` command on real members."""

import contextlib
import io
import json
import os
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import dbapi
from dbaccessor.backup import sqlite_files
from dbaccessor.cli import entry_point
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.embedded import launcher
from message_facts import has_facts
from samples import awkward_content

# Starts a member whose databases have at most 1 MiB.
SMALL_LAUNCHER = f"""
import pathlib, sys
sys.path.insert(0, {str(Path(dbaccessor.__file__).parents[1])!r})
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.embedded import launcher
size_limits.MAX_DATABASE_BYTES = 1 << 20
launcher._import_package = len
launcher._main(pathlib.Path(sys.argv[1]))
"""


@pytest.fixture
def run(capsys):
    def run(*words, status=0):
        found = entry_point.main(list(map(str, words)))
        said = capsys.readouterr()
        assert found == status, said
        return said.err if status in (1, 5) else said.out

    return run


@pytest.fixture
def directory(alone, empty):
    return alone.root / "0"


def dump(path):
    with contextlib.closing(sqlite3.connect(path)) as database:
        return sorted(database.iterdump())


def test_status_lists_members_or_reports_that_none_runs(run, alone, directory, tmp_path):
    summary, table, details = run("status", directory).split("\n\n")
    head, row = table.splitlines()
    assert summary.startswith("cluster healthy, not HA: may lose 0 of 1 voter")
    assert head.startswith("MEMBER ") and f"{alone.addresses[0]}:17666" in row and "online, leader, local" in row
    assert f"dbaccessor {dbaccessor.__version__}, Dqlite 1." in details
    assert "DQLITE ID" in run("--state-dir", directory, "status", "-v")
    assert json.loads(run("status", directory, "--format", "json"))["cluster"]["health"] == "healthy"
    assert "no member is running in" in run("status", tmp_path, status=5)


@pytest.mark.parametrize("encoding", ["ascii:surrogateescape", "latin-1"])
def test_output_is_utf8_in_any_locale(directory, tmp_path, encoding):
    def run(module, *words):
        environment = {**os.environ, "PYTHONIOENCODING": encoding}
        return subprocess.check_output([sys.executable, "-m", module, *words], env=environment, timeout=60).decode()

    assert run("dbaccessor", "sql", directory, "SELECT 'é表' AS a").split() == ["a", "é表"]
    assert r"表\udcff" in run("dbaccessor.authority", "found", tmp_path / "表\udcff")


def test_sql_writes_only_when_allowed_and_escapes_what_it_prints(run, directory):
    script = "CREATE TABLE t (a, b); INSERT INTO t VALUES (char(27) || '[2J', x'00'), (NULL, 9e999)"
    assert "add --write" in run("sql", directory, script, status=1)
    assert run("sql", directory, "--write", script) == "rows changed: 2\n"
    assert "had no COMMIT" in run("sql", "--write", directory, "BEGIN; DELETE FROM t", status=1)

    assert run("sql", directory, "SELECT * FROM t").split() == ["a", "b", "\\x1b[2J", "x'00'", "NULL", "inf"]
    found = json.loads(run("sql", "--format", "json", directory, "SELECT b FROM t"))
    assert found["rows"] == [[{"blob": "00"}], [{"real": "inf"}]]
    assert "t" in run("sql", directory, ".tables").split()


def test_sql_has_help_and_quit_and_quit_commits_nothing(run, directory):
    assert ".tables" in run("sql", directory, ".help")
    assert ".quit" in json.loads(run("sql", directory, "--format", "json", ".help"))["help"]
    assert run("sql", directory, "SELECT 1 AS a;\n.quit\nSELECT 2;") == "a\n1\n"
    assert "had no COMMIT" in run("sql", directory, "--write", "BEGIN; CREATE TABLE t (a);\n.quit", status=1)
    assert "t" not in run("sql", directory, ".tables").split()


def test_sql_lists_and_defines_only_the_users_objects(run, directory):
    table = """CREATE TABLE "it's" (\n  a UNIQUE);"""
    index = """CREATE INDEX i ON "it's" (a);"""
    run("sql", directory, "--write", f"{table} {index} CREATE VIEW sqlitex AS SELECT 1")

    assert run("sql", directory, ".tables") == "name\nit's\nsqlitex\n"
    assert run("sql", directory, ".schema IT's") == f"{table}\n{index}\n"
    assert run("sql", directory, ".ddl i") == f"{index}\n"
    assert "no table or view matches i" in run("sql", directory, ".tables i", status=1)


def test_sql_prints_the_exact_schema(run, directory):
    table = "CREATE TABLE t (\n\ta DEFAULT '\r\n10\N{NO-BREAK SPACE}€\N{LINE SEPARATOR}');"
    run("sql", directory, "--write", table)

    assert run("sql", directory, ".schema t") == f"{table}\n"


def test_import_escapes_the_name_of_the_file(run, directory, tmp_path):
    with contextlib.closing(sqlite3.connect(file := tmp_path / "a\x1b[31m\n.db")) as db:
        db.execute("CREATE TABLE t (a)")

    assert r"a\x1b[31m\n.db" in run("import", directory, file, "--database", "escaped")


@pytest.fixture
def type_lines(monkeypatch):
    """Type these lines on a terminal, then Ctrl-D. An exception among them is raised instead."""

    def type_lines(*lines):
        remaining = iter(lines)

        def keyboard(prompt):
            print(prompt, end="")
            if not isinstance(line := next(remaining, EOFError), str):
                raise line
            return line

        monkeypatch.setattr("builtins.input", keyboard)
        monkeypatch.setattr(sys.stdin, "isatty", lambda: True)

    return type_lines


def test_interactive_sql_discards_pending_input_after_an_error_or_ctrl_c(directory, type_lines, capsys):
    type_lines("SELECT missing; SELECT 5; SELECT", "SELECT 6", KeyboardInterrupt, "SELECT", "7 AS a;")

    assert entry_point.main(["sql", str(directory)]) == 0
    said = capsys.readouterr()
    assert said.out.endswith("exit.\nmain> main> … \nmain> … a\n7\nmain> \n")
    assert said.err.splitlines() == ["no such column: missing (code 1)", "the statement was cancelled"]


def test_interactive_sql_with_write_exits_on_ctrl_c_and_reports_the_outcome(directory, type_lines, capsys):
    type_lines("BEGIN; CREATE TABLE interrupted (a);", "SELECT missing; COMMIT;", KeyboardInterrupt)

    assert entry_point.main(["sql", "--write", str(directory)]) == 1
    assert has_facts(capsys.readouterr().err, "interrupted", "after statement 2", "rolled back")


def test_sql_loads_a_dump_keeps_cr_in_texts_and_names_the_line_of_an_error(run, directory, monkeypatch):
    dump = (
        b"PRAGMA foreign_keys=OFF;\r\nBEGIN TRANSACTION;\rCREATE TABLE t (a -- comment\r REFERENCES later);\n"
        b"INSERT INTO t VALUES('a\r\nb\rc'), (CAST(x'ff' AS TEXT));\r\nCOMMIT;\n\n-- comment\nSELECT\n missing;"
    )
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(dump)))

    assert "line 11: no such column" in run("sql", "--write", directory, status=1)

    found = json.loads(run("sql", "--format", "json", directory, "SELECT a FROM t"))
    assert found["rows"] == [["a\r\nb\rc"], [{"blob": "ff"}]]


def test_sql_loads_a_dump_whose_rows_exceed_the_length_of_a_statement(run, directory, monkeypatch):
    rows = [(bytes(range(256)) * 12_000, "short"), (None, "it's é;\n" * 200_000)]
    with contextlib.closing(sqlite3.connect(":memory:")) as file:
        file.execute("CREATE TABLE photo (content, caption)")
        file.executemany("INSERT INTO photo VALUES (?, ?)", rows)
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO("\n".join(file.iterdump()).encode())))

    run("sql", "--write", directory)

    found = json.loads(run("sql", "--format", "json", directory, "SELECT * FROM photo"))
    assert found["rows"] == [[{"blob": rows[0][0].hex()}, "short"], [None, rows[1][1]]]


def test_wrong_files_and_names_change_nothing(run, directory, tmp_path):
    (tmp_path / "text").write_text("not a database " * 100)
    new = ("import", tmp_path / "new")
    with contextlib.closing(sqlite3.connect(tmp_path / "plain")) as plain:
        plain.execute("CREATE TABLE t (n)")

    assert "add --member" in run(*new, tmp_path / "plain", status=1)
    assert "is not a SQLite file" in run(*new, tmp_path / "text", "--member", "127.0.0.1", status=1)
    assert "cannot be imported" in run(*new, tmp_path / "missing", "--member", "127.0.0.1", status=1)
    assert "exists: choose a new file name" in run("export", directory, tmp_path / "text", status=1)
    assert "there is no database maim" in run("export", directory, tmp_path / "out", "--database", "maim", status=1)
    assert "stop it first" in run("restore", directory, tmp_path / "text", "--put-aside", status=1)
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["plain", "text"]


@pytest.mark.long
def test_recover_uses_the_newest_data_and_refuses_while_there_is_a_leader(run, tmp_path):
    with Members(tmp_path, block=82) as members:
        members.form()
        members.connect().executescript("CREATE TABLE t (a); INSERT INTO t VALUES ('old')")
        members.wait_for_status(0, lambda status: status["cluster"]["health"] == "healthy")
        members.kill(0)
        members.connect().executescript("INSERT INTO t VALUES ('new')")
        assert "that cluster is still running" in run("recover", tmp_path / "0", "--apply", status=1)
        assert "stop it first" in run("recover", tmp_path / "1", "--apply", "--force", status=1)
        members.kill(1, 2)
        dbaccessor.close_all()

        words = ("recover", tmp_path / "0", tmp_path / "1", "--into")
        assert "there is no directory" in run(*words, tmp_path / "typo", "--apply", status=1)
        assert f"would recover {tmp_path / '1'} into" in run(*words, tmp_path / "0")
        assert "start this member first" in run(*words, tmp_path / "0", "--apply")
        members.start(0)

        assert members.said(0) == "ready"
        assert members.connect().execute("SELECT a FROM t").fetchall() == [("old",), ("new",)]


def test_a_custom_collation_is_refused_by_an_import_but_restored_with_a_warning(run, tmp_path, monkeypatch):
    source = awkward_content.write(tmp_path / "source", "CREATE TABLE t (a COLLATE own)")
    words = ("import", tmp_path / "0", source, "--member", "127.82.0.1")

    assert "members do not have the collation own (used by t)" in run(*words, status=1)
    for step in ("_refuse_missing_features", "_vacuum"):  # What remains is a restore.
        monkeypatch.setattr(sqlite_files, step, lambda *_: None)
    assert "main: members do not have the collation own (used by t)" in run(*words)


def test_a_file_above_the_size_limit_is_imported_with_a_warning(run, tmp_path, monkeypatch):
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", 1 << 20)
    with contextlib.closing(sqlite3.connect(tmp_path / "large")) as local:
        local.execute("CREATE TABLE t AS SELECT zeroblob(2200000) AS b")

    with Members(tmp_path, count=1, block=82) as members:
        said = run("import", tmp_path / "0", tmp_path / "large", "--member", members.addresses[0])
        monkeypatch.setattr(launcher, "__file__", str(small := tmp_path / "embedded" / "launcher.py"))
        small.parent.mkdir()
        small.write_text(SMALL_LAUNCHER)
        db = dbaccessor.connect(**members.arguments(0), autocommit=True)

        assert has_facts(said, "main", "cannot grow", "2 MiB", "limit", "1 MiB")
        assert db.execute("SELECT length(b) FROM t").scalar() == 2200000
        with pytest.raises(dbapi.OperationalError, match="delete rows"):
            db.execute("INSERT INTO t VALUES (zeroblob(9000))")
        db.execute("DELETE FROM t")
        db.execute("INSERT INTO t VALUES (zeroblob(9000))")


def test_a_file_is_imported_backed_up_restored_and_exported_unchanged(run, tmp_path):
    source = tmp_path / "my #1.sqlite"
    with contextlib.closing(sqlite3.connect(source)) as local, Members(tmp_path, block=82) as members:
        local.executescript(
            "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL;"
            "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, done BOOLEAN, at DATETIME);"
            "CREATE INDEX i ON t (at); INSERT INTO t (done, at) VALUES ('text', 1.5), (NULL, NULL)"
        )
        rows = local.execute("SELECT * FROM t").fetchall()
        assert "main: 2 rows" in run("import", tmp_path / "1", source, "--member", members.addresses[1])
        members.form()
        assert members.connect().execute("SELECT * FROM t").fetchall() == rows
        run("backup", tmp_path / "2", tmp_path / "backup.tar")
        assert "is intact" in run("backup", "--check", tmp_path / "backup.tar")
        members.connect().executescript("DELETE FROM t")

        members.kill(0, 1, 2)
        dbaccessor.close_all()
        assert "add --put-aside" in run("restore", tmp_path / "0", tmp_path / "backup.tar", status=1)
        run("restore", tmp_path / "0", tmp_path / "backup.tar", "--put-aside")
        members.form()
        run("export", tmp_path / "1", tmp_path / "out.sqlite")

        assert dump(tmp_path / "out.sqlite") == dump(source)
