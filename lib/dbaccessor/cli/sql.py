"""`dbaccessor sql`."""

from __future__ import annotations

import contextlib
import io
import json
import sys
from collections.abc import Iterator
from pathlib import Path

from dbaccessor import dbapi, errors
from dbaccessor.cli import interrupts, table
from dbaccessor.dbapi import pragmas
from dbaccessor.sql import sql_script, statements
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import reader

_MAX_STATEMENT_CHARACTERS = 256 << 20
_COMMANDS = {
    ".tables": "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view') ORDER BY name",
    ".schema": "SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid",
}
_HACTL_COMMANDS = {".ddl": ".schema"}


class Shell:
    """Commits each write at once, unless it follows BEGIN. With `as_json`, each result is one line."""

    def __init__(self, directory: Path, database: str, *, may_write: bool, as_json: bool) -> None:
        self._connection = dbapi.connect(directory, database=database, autocommit=True, foreign_keys=True)
        self._connection.text_factory = _text_or_bytes
        self._database = database
        self._may_write = may_write
        self._as_json = as_json
        self._done = 0

    def run(self, script: str | None) -> None:
        """Run `script`, or else what comes from stdin. Only on a terminal does the shell go on after an error."""
        with contextlib.closing(self._connection):
            if script is not None or not sys.stdin.isatty():
                self._run_script(script)
            else:
                print(f"End each statement with a semicolon. There are also {', '.join(_COMMANDS)}, and Ctrl-D.")
                for typed in self._typed():
                    try:
                        self._run(typed)
                    except (errors.DbAccessorError, dbapi.Error) as error:
                        print(plain(str(error)), file=sys.stderr)
            if self._connection.in_transaction:
                raise errors.Refused("the last transaction had no COMMIT, and was rolled back")

    def _run_script(self, script: str | None) -> None:
        limit = _MAX_STATEMENT_CHARACTERS
        if script is None:
            lines = reader.lines(sys.stdin.buffer, "stdin", limit, exact=True)
        else:
            lines = io.StringIO(script, newline="")
        for number, text in sql_script.numbered(lines, limit):
            try:
                self._run(text)
            except (errors.DbAccessorError, dbapi.Error) as error:
                error.args = (f"line {number}: {error}",)
                raise

    def _typed(self) -> Iterator[str]:
        with contextlib.suppress(ImportError):
            import readline  # noqa: F401 -- importing it gives input() its history and keys.
        splitter = sql_script.Splitter(_MAX_STATEMENT_CHARACTERS)
        with contextlib.suppress(EOFError):
            while True:
                yield from splitter.feed(input("… " if splitter.pending else f"{self._database}> ") + "\n")

    def _run(self, text: str) -> None:
        word = text.rstrip("; ")
        sql = _COMMANDS.get(_HACTL_COMMANDS.get(word, word), text)
        if not pragmas.parse(sql) and (statement := statements.read(sql)).kind is not statements.Kind.READ:
            if not self._may_write:
                raise errors.Refused(f"{statement.verb} may change something: to allow that, add --write")
            interrupts.defer()
        self._show(self._connection.execute(sql))
        self._done += 1
        if self._may_write:
            undone = ", but the open transaction was rolled back" if self._connection.in_transaction else ""
            outcome = f"the statements up to number {self._done} were carried out{undone}"
            interrupts.describe(lambda: outcome)

    def _show(self, cursor: dbapi.Cursor) -> None:
        columns = [name for name, *_ in cursor.description or ()]
        if self._as_json:
            rows = [[_for_json(value) for value in row] for row in cursor]
            print(json.dumps({"columns": columns, "rows": rows, "rows-affected": max(0, cursor.rowcount)}))
        elif columns:
            table.show(columns, ([_as_text(value) for value in row] for row in cursor))
        elif cursor.rowcount >= 0:
            print(f"rows changed: {cursor.rowcount}")


def _text_or_bytes(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def _as_text(value: object) -> str:
    return "NULL" if value is None else f"x'{value.hex()}'" if isinstance(value, bytes) else str(value)


def _for_json(value: object) -> object:
    """JSON has neither bytes nor infinities. These forms are those of `hactl sql`."""
    if isinstance(value, bytes):
        return {"blob": value.hex()}
    return {"real": str(value)} if value in (float("inf"), float("-inf")) else value
