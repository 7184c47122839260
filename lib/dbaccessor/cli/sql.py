"""The `dbaccessor sql` command: a `shell` back end that runs statements through the DB-API."""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import ClassVar

from dbaccessor import dbapi, errors
from dbaccessor.cli import interrupts, shell, table
from dbaccessor.dbapi import dumps, pragmas
from dbaccessor.sql import internal_tables, statements
from dbaccessor.standalone import member_client, paths
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import spelling

_MAX_STATEMENT_CHARACTERS = 256 << 20
_COMMANDS = (".tables", ".schema")
_HACTL_COMMANDS = {".ddl": ".schema"}
_OBJECTS = "SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL AND tbl_name LIKE ? ORDER BY rowid"
_HELP = (
    "End each statement with a semicolon. Statements are read-only without --write.\n"
    "Press Ctrl-C or Ctrl-D to exit.\n"
    ".tables [NAME]  list the tables and views; NAME may be a LIKE pattern\n"
    ".schema [NAME]  show the SQL statements that created them\n"
    ".quit"
)


class Shell:
    """One run of `dbaccessor sql`, with its connection.

    Each write is committed immediately, unless it follows BEGIN. With `as_json`, each result is printed as one line.
    """

    rules: ClassVar[shell.Rules] = shell.Rules(
        max_statement_characters=_MAX_STATEMENT_CHARACTERS,
        errors=(errors.DbAccessorError, dbapi.Error),
        error_names_script_line=True,
        error_skips_rest_of_typed_line=False,
        survives_ctrl_c=False,
    )

    def __init__(self, directory: Path, database: str, *, may_write: bool, as_json: bool) -> None:
        if not paths.has_member(directory):
            with contextlib.suppress(FileNotFoundError):
                next(directory.iterdir(), None)  # Raises PermissionError for the wrong user.
            if member_client.ask(directory) is None:
                raise errors.Refused(
                    f"no member has run in {directory}: specify a member's state directory before the SQL"
                )
        self._connection = dbapi.connect(directory, database=database, autocommit=True, foreign_keys=True)
        self._connection.text_factory = _text_or_bytes
        self._database = database
        self._may_write = may_write
        self._as_json = as_json
        self._executed_count = 0

    def run(self, script: str | None) -> None:
        """Run `script`, or else read from stdin. The shell only continues after an error if it is interactive."""
        with contextlib.closing(self._connection):
            with contextlib.suppress(shell.Quit):
                if script is not None or not sys.stdin.isatty():
                    shell.run_script(self, script)
                else:
                    print(
                        f"End each statement with a semicolon. Other commands: {', '.join(_COMMANDS)}. Press Ctrl-D to"
                        " exit."
                    )
                    shell.run_terminal(self)
            if self._connection.in_transaction:
                raise errors.Refused("the last transaction was rolled back because it had no COMMIT")

    def prompt(self, *, is_continued: bool) -> str:
        return "… " if is_continued else f"{self._database}> "

    def print_help(self) -> None:
        print(json.dumps({"help": _HELP}) if self._as_json else _HELP)

    def warn(self, sentence: str) -> None:
        print(plain(sentence), file=sys.stderr)

    def execute(self, text: str) -> None:
        if text.lstrip().startswith("."):
            self._run_command(*shell.split_command(text))
            return
        text, values = dumps.bind_long_literals(text)
        if not pragmas.parse(text) and (statement := statements.read(text)).kind is not statements.Kind.READ:
            if not self._may_write:
                raise errors.Refused(f"{statement.verb} may modify the database: add --write to allow it")
            interrupts.defer()
        cursor = self._connection.execute(text, values)
        self._show([name for name, *_ in cursor.description or ()], cursor.fetchall(), cursor.rowcount)
        self._executed_count += 1
        if self._may_write:
            rollback_note = ", and the open transaction was rolled back" if self._connection.in_transaction else ""
            outcome = f"execution stopped after statement {self._executed_count}{rollback_note}"
            interrupts.describe(lambda: outcome)

    def _run_command(self, word: str, pattern: str) -> None:
        if _HACTL_COMMANDS.get(word, word) not in _COMMANDS:
            raise errors.Refused(f"unknown command {word}: use {', '.join(_COMMANDS)}, .help or .quit")
        rows = self._connection.execute(_OBJECTS, (spelling.trim(pattern) or "%",))
        objects = [(kind, name, sql) for kind, name, sql in rows if not _is_internal(str(name), str(sql))]
        if pattern and not objects:
            raise errors.Refused(f"no table or view matches {pattern}: use .tables to list them")
        if word == ".tables":
            self._show(["name"], sorted([name] for kind, name, _ in objects if kind in ("table", "view")))
        else:
            self._show(["sql"], [[sql] for *_, sql in objects])

    def _show(self, columns: list[str], rows: Iterable[Sequence[object]], rowcount: int = -1) -> None:
        if self._as_json:
            values = [[_for_json(value) for value in row] for row in rows]
            print(json.dumps({"columns": columns, "rows": values, "rows-affected": max(0, rowcount)}))
        elif columns:
            table.show(columns, ([_as_text(value) for value in row] for row in rows))
        elif rowcount >= 0:
            print(f"rows changed: {rowcount}")


def _is_internal(name: str, sql: str) -> bool:
    return name.startswith("sqlite_") or internal_tables.is_own(sql) or internal_tables.is_internal_trigger(sql)


def _text_or_bytes(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def _as_text(value: object) -> str:
    if value is None:
        return "NULL"
    return f"x'{value.hex()}'" if isinstance(value, bytes) else str(value)


def _for_json(value: object) -> object:
    """Return the value as `hactl sql` shows it in JSON, which has neither bytes nor infinities."""
    if isinstance(value, bytes):
        return {"blob": value.hex()}
    return {"real": str(value)} if value in (float("inf"), float("-inf")) else value
