"""hactl sql: the shell's input, the output formats, bounded queries and writes."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest
from typer.testing import CliRunner

from controller.controllerd.control import database_routes
from controller.hactl.app import app
from controller.hactl.verbs import sql
from controller.hactl.verbs.sql import Answer
from dbaccessor import errors
from dbaccessor.cli import csv_records, shell
from fakes.sqlite_database import SqliteDatabase
from message_facts import with_facts
from samples.statuses import typed


def test_csv_keeps_strings_exact_and_distinguishes_them_from_numbers_and_nulls():
    rows = ((7, "7"), (None, ""), (-1.5, 'a "b",\nc'), ({"blob": "00"}, "+44 (20) 7"), ("\tx", "'y"))

    assert list(csv_records.render(Answer(("n", "-1"), rows))) == [
        '"n","-1"',
        '7,"7"',
        ',""',
        '-1.5,"a ""b"",\nc"',
        "x'00',\"+44 (20) 7\"",
        '"\tx","\'y"',
    ]


@pytest.mark.parametrize("text", ["@alice", "- buy milk", "-1e5", "+1 555 x12", "-----BEGIN CERTIFICATE-----"])
def test_csv_has_ordinary_text_that_starts_like_a_formula(text):
    assert list(csv_records.render(Answer(("name",), ((text,),)))) == ['"name"', f'"{text}"']


@pytest.mark.parametrize("formula", ["=A1", " @SUM(1)", "\t+cmd|x", "-1+f()"])
def test_csv_with_a_formula_fails_before_any_output(capsys, formula):
    back_end = sql.Shell(Path("/nowhere"), "controller", sql.SqlFormat.CSV, None, 1.0, False)

    with pytest.raises(back_end.failures, match=with_facts("formula", "--format json", "apostrophe")):
        back_end.print_result(Answer(("name",), (("ann",), (formula,))), ())

    assert capsys.readouterr().out == ""


def test_csv_on_a_terminal_is_exact_or_fails(capsys, monkeypatch):
    back_end = sql.Shell(Path("/nowhere"), "controller", sql.SqlFormat.CSV, None, 1.0, False)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)

    back_end.print_result(Answer(("price",), (("10\N{NO-BREAK SPACE}€",),)), ())
    with pytest.raises(back_end.failures, match="terminal"):
        back_end.print_result(Answer(("address",), (("Main Street\nBerlin",),)), ())

    assert capsys.readouterr().out == '"price"\n"10\N{NO-BREAK SPACE}€"\n'


def test_one_long_cell_does_not_widen_every_row():
    lines = list(Answer(("a", "b"), (("x" * 100_000, 1), *[("y", 2)] * 100)).lines())

    assert sum(map(len, lines)) < 200_000


def test_shell_discards_pending_input_on_ctrl_c_an_error_and_ctrl_d(monkeypatch):
    typed = iter(
        [
            "SELECT 'open",
            KeyboardInterrupt(),
            "SELECT '\udcff'; SELECT 3; SELECT",
            "SELECT 1;",
            ".use other",
            "SELECT 2",
            EOFError(),
        ]
    )
    asked: list[str] = []

    def keyboard(prompt: str) -> str:
        line = next(typed)
        if isinstance(line, BaseException):
            raise line
        return line

    def request(path: Path, method: str, target: str, body: bytes, timeout_seconds: float) -> tuple[int, bytes]:
        asked.append(json.loads(body)["sql"])
        return 200, json.dumps({"columns": ["1"], "rows": [[1]]}).encode()

    monkeypatch.setattr("builtins.input", keyboard)
    monkeypatch.setattr("controller.unit.unix_http.request", request)

    shell.run_terminal(sql.Shell(Path("/nowhere"), "controller", sql.SqlFormat.TEXT, 10, 1.0, False))

    assert asked == ["SELECT 1;"]
    assert list(typed) == []


def test_table_aligns_columns_and_escapes_control_characters():
    answer = Answer(("id", "text"), ((1, "a\x1b[2Jb"), (100, None), (2, {"blob": "00ff"}), (3, {"real": "-inf"})))

    assert list(answer.lines()) == [
        "id   text",
        "1    a\\x1b[2Jb",
        "100  NULL",
        "2    x'00ff'",
        "3    -inf",
    ]


@pytest.mark.parametrize(
    "text",
    [
        "SELECT n FROM t",
        " select n from t ; \n",
        "SELECT n FROM t -- a comment",
        "SELECT t.n, u.n, 1 AS 'm:1' FROM t, t AS u ORDER BY 1, 2 DESC",
        "SELECT n, n FROM t LIMIT 100",
        "SELECT n, n FROM t LIMIT 2",
        "SELECT n, n FROM t LIMIT 100 OFFSET 1 + 1;",
        "SELECT n, n FROM t LIMIT 1, 100",
        "SELECT n FROM t LIMIT (SELECT 100)",
        "SELECT n FROM t LIMIT -1",
        "SELECT n FROM t LIMIT 5 + 5",
        "SELECT n, n FROM (SELECT n FROM t LIMIT 9)",
        "SELECT n, n FROM t UNION ALL SELECT n, 2 FROM t",
        "SELECT n FROM t UNION ALL VALUES (7), (8)",
        "WITH x AS (SELECT n, n AS m FROM t) SELECT n, m, n FROM x;",
        "VALUES (1), (2), (3), (4), (5), (6)",
    ],
)
def test_a_query_is_bounded_by_the_node_and_its_columns_keep_their_names(text: str):
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE t AS SELECT value AS n FROM json_each('[1, 2, 3, 4, 5, 6]')")
    plain = database.execute(text)

    bounded, params = database_routes.bounded(text, 4, ())

    found = database.execute(bounded, params)
    names = database_routes.column_names([column[0] for column in found.description])
    assert names == [column[0] for column in plain.description]
    assert found.fetchall() == plain.fetchall()[:4]


def test_a_bounded_query_keeps_its_values():
    bounded, params = database_routes.bounded(
        "SELECT n FROM (SELECT 1 AS n UNION SELECT 2) WHERE n > ? LIMIT ?", 11, (0, 1)
    )

    assert sqlite3.connect(":memory:").execute(bounded, params).fetchall() == [(1,)]


@pytest.mark.parametrize("text", ["PRAGMA table_list", "EXPLAIN SELECT 1", "SELECT 1; -- a comment"])
def test_unboundable_statement_is_sent_unchanged(text: str):
    assert database_routes.bounded(text, 11, ()) == (text, ())


@pytest.mark.parametrize("text", ["DELETE FROM t", "BEGIN", "INSERT INTO t SELECT 1", "SELECT 1; SELECT 2", ""])
def test_bounded_refuses_all_but_a_single_read(text: str):
    with pytest.raises(errors.Refused):
        database_routes.bounded(text, 11, ())


STATUS = {
    "schema": 1,
    "controller-id": "0",
    "version": "1",
    "dqlite-version": "1.18.3",
    "dqlite-proven": True,
    "state": "serving",
    "reason": "",
    "since": "2026-01-01T00:00:00Z",
    "unheard-of": {"by": "this hactl"},
}
ANSWERS: dict[str, object] = {
    "/status": STATUS,
    "/databases": {"databases": ["controller"]},
    "/sql": {"columns": ["sql"], "rows": [["CREATE TABLE t (\n  a INTEGER)"]], "truncated": False},
}


@pytest.fixture
def ask(monkeypatch: pytest.MonkeyPatch) -> Callable[..., str]:
    """Run hactl sql --format json against a fake controllerd that accepts every request, and return the output."""

    def request(path: Path, method: str, target: str, body: bytes, timeout_seconds: float) -> tuple[int, bytes]:
        return 200, json.dumps(ANSWERS[target], indent=4).encode()

    def run(*words: str, typed: str = "") -> str:
        done = CliRunner().invoke(app, ["--state-dir", "/nowhere", "sql", "--format", "json", *words], input=typed)
        assert done.exit_code == 0, done.output
        return done.stdout

    monkeypatch.setattr("controller.unit.unix_http.request", request)
    return run


@pytest.mark.parametrize(
    ("statement", "document"),
    [
        (".cluster", STATUS),
        (".namespaces", {"columns": ["namespace"], "rows": [["controller"]], "truncated": False}),
        (".tables", ANSWERS["/sql"]),
        (".ddl t", ANSWERS["/sql"]),
        ("SELECT sql FROM sqlite_schema", ANSWERS["/sql"]),
    ],
)
def test_json_format_prints_one_document_for_every_statement(ask: Callable[..., str], statement: str, document: object):
    assert json.loads(ask(statement)) == document


@pytest.mark.parametrize("word", [".quit", ".exit", ".quit;"])
def test_quit_and_exit_end_the_shell_on_stdin(ask: Callable[..., str], word: str):
    assert ".use NAME " in json.loads(ask(typed=f".help\n{word}\n.no-such-word\n"))["help"]


def test_json_format_prints_one_line_per_statement(ask: Callable[..., str]):
    printed = ask(typed=".cluster\n.use controller\n.help\nSELECT sql\nFROM sqlite_schema;\n.namespaces\n")

    found = [json.loads(line) for line in printed.splitlines()]
    assert found[:3] == [STATUS, json.loads(ask(".help")), ANSWERS["/sql"]]
    assert len(found) == 4


def test_an_error_on_stdin_names_its_line():
    done = CliRunner().invoke(app, ["--state-dir", "/nowhere", "sql"], input="-- comment\n.dump\n")

    assert (done.exit_code, "line 2: unknown command .dump" in done.stderr) == (2, True)


class OneDatabase:
    """What DatabaseRoutes needs of a worker, on SQLite."""

    def __init__(self, *statements: str) -> None:
        self.rows = SqliteDatabase()
        for statement in statements:
            self.rows.sqlite.execute(statement)
        self.databases = self

    async def names(self, *, deadline_seconds: float) -> tuple[str, ...]:
        return ("controller",)

    def status(self):
        return typed({"state": "serving"})

    def unlisted(self, name: str) -> SqliteDatabase:
        return self.rows

    def write(self, statement: str, **more: Any) -> dict[str, Any]:
        async def run() -> dict[str, Any]:
            here = database_routes.DatabaseRoutes(cast(Any, self), asyncio.get_running_loop(), "1", "1")
            return await here._write(database_routes.SqlRequest(sql=statement, **more), 5)

        return asyncio.run(run())


@pytest.mark.parametrize(
    ("statement", "rows", "schema"),
    [
        ("UPDATE t SET n = 7", 3, False),
        ("DELETE FROM t WHERE n > 9", 0, False),
        ("DROP TABLE t", 3, True),
        ('drop table if exists main."T" -- all of it', 3, True),
        ("DROP TABLE [Größe];", 1, True),
        ("DROP TABLE größe", 1, True),
        ("DROP TABLE parent", 3, True),
        ("DROP TABLE IF EXISTS absent", 0, False),
        ("DROP VIEW v", 0, True),
        ("CREATE TABLE u (n)", 0, True),
        ("CREATE TABLE IF NOT EXISTS t (n)", 0, False),
        ("ALTER TABLE t ADD COLUMN m", 0, True),
        ("REINDEX", 0, False),
    ],
)
def test_write_reports_affected_rows_and_schema_changes(statement: str, rows: int, schema: bool):
    here = OneDatabase(
        "CREATE TABLE t (n)",
        "INSERT INTO t VALUES (1), (2), (3)",
        "CREATE VIEW v AS SELECT n FROM t",
        'CREATE TABLE "größe" AS SELECT 1 AS n',
        "CREATE TABLE parent (n INTEGER PRIMARY KEY)",
        "CREATE TABLE child (n REFERENCES parent (n) ON DELETE CASCADE)",
        "INSERT INTO parent VALUES (1)",
        "INSERT INTO child VALUES (1), (1)",
    )
    expected = {"rows-affected": rows, "applied": False} | ({"schema": True} if schema else {})

    assert here.write(statement) == expected
    assert here.rows.sqlite.execute("SELECT count(*) FROM t").fetchone() == (3,)
    assert here.write(statement, apply=True) == expected | {"applied": True}


@pytest.mark.parametrize(
    ("outcome", "says", "done"),
    [
        ({"rows-affected": 1}, "would change 1 row:", "done: 1 row changed\n"),
        ({"rows-affected": 0}, "would change 0 rows:", "done: 0 rows changed\n"),
        ({"rows-affected": 0, "schema": True}, "would change the schema:", "done: schema changed\n"),
        (
            {"rows-affected": 12, "schema": True},
            "would change the schema and delete 12 rows:",
            "done: schema changed\n",
        ),
    ],
)
def test_write_shows_its_changes_before_applying_them(monkeypatch, outcome: dict[str, object], says: str, done: str):
    def request(path: Path, method: str, target: str, body: bytes, timeout_seconds: float) -> tuple[int, bytes]:
        return 200, json.dumps(outcome | {"applied": json.loads(body)["apply"]}).encode()

    def run(*words: str) -> Any:
        return CliRunner().invoke(app, ["--state-dir", "/nowhere", "sql", *words, "--write", "DROP TABLE t"])

    monkeypatch.setattr("controller.unit.unix_http.request", request)

    unsure = run()
    assert (unsure.exit_code, says in unsure.stderr) == (1, True)
    assert run("--yes").stdout == done
    assert json.loads(run("--yes", "--format", "json").stdout) == outcome


@pytest.mark.parametrize(
    "words",
    [
        ("SELECT '\udcff'",),
        (".ddl \udcff",),
        (".\udcff",),
        ("--write", "--yes", "UPDATE t SET n = '\udcff'"),
        ("--namespace", "\udcff", ".tables"),
        ("--namespace", "\udcff"),
        (),
    ],
)
def test_invalid_utf8_is_a_usage_error(monkeypatch, words: tuple[str, ...]):
    asked: list[str] = []
    monkeypatch.setattr("controller.unit.unix_http.request", lambda *_: asked.append("something"))

    done = CliRunner().invoke(app, ["--state-dir", "/nowhere", "sql", *words], input=b"SELECT '\xff';\n")

    assert (done.exit_code, "UTF-8" in done.stderr, asked) == (2, True, [])
