"""`dbaccessor sql`."""

from __future__ import annotations

import contextlib
import json
import sqlite3
import sys
from collections.abc import Iterator
from pathlib import Path

from dbaccessor import dbapi, errors
from dbaccessor.dqlite import statements, tokens
from dbaccessor.plaintext import plain
from dbaccessor.shell import table

_COMMANDS = {
    ".tables": "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view') ORDER BY name",
    ".schema": "SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid",
}


class Shell:
    """Commits each write at once, unless it follows BEGIN. With `as_json`, each result is one line."""

    def __init__(self, directory: Path, database: str, *, may_write: bool, as_json: bool) -> None:
        self._connection = dbapi.connect(directory, database=database, autocommit=True, foreign_keys=True)
        self._database = database
        self._may_write = may_write
        self._as_json = as_json

    def run(self, script: str | None) -> None:
        """Run `script`, or else what comes from stdin. Only on a terminal does the shell go on after an error."""
        with contextlib.closing(self._connection):
            if script is not None or not sys.stdin.isatty():
                self._run_script(sys.stdin.read() if script is None else script)
            else:
                print(f"End each statement with a semicolon. There are also {', '.join(_COMMANDS)}, and Ctrl-D.")
                for typed in self._typed():
                    try:
                        self._run_script(typed)
                    except (errors.DbAccessorError, dbapi.Error) as error:
                        print(plain(str(error)), file=sys.stderr)
            if self._connection.in_transaction:
                raise errors.Refused("the last transaction had no COMMIT, and was rolled back")

    def _typed(self) -> Iterator[str]:
        with contextlib.suppress(ImportError):
            import readline  # noqa: F401 -- importing it gives input() its history and keys.
        text = ""
        with contextlib.suppress(EOFError):
            while True:
                text += input("… " if text.strip() else f"{self._database}> ") + "\n"
                if text.lstrip().startswith(".") or sqlite3.complete_statement(text):
                    yield text
                    text = ""

    def _run_script(self, script: str) -> None:
        for text in tokens.split_script(script):
            sql = _COMMANDS.get(text, text)
            if not self._may_write and (statement := statements.read(sql)).kind is not statements.Kind.READ:
                raise errors.Refused(f"{statement.verb} may change something: to allow that, add --write")
            self._show(self._connection.execute(sql))

    def _show(self, cursor: dbapi.Cursor) -> None:
        columns = [name for name, *_ in cursor.description or ()]
        if self._as_json:
            rows = [[_for_json(value) for value in row] for row in cursor]
            print(json.dumps({"columns": columns, "rows": rows, "rows-affected": max(0, cursor.rowcount)}))
        elif columns:
            table.show(columns, ([_as_text(value) for value in row] for row in cursor))
        elif cursor.rowcount >= 0:
            print(f"rows changed: {cursor.rowcount}")


def _as_text(value: object) -> str:
    return "NULL" if value is None else f"x'{value.hex()}'" if isinstance(value, bytes) else str(value)


def _for_json(value: object) -> object:
    """JSON has neither bytes nor infinities. These forms are those of `hactl sql`."""
    if isinstance(value, bytes):
        return {"blob": value.hex()}
    return {"real": str(value)} if value in (float("inf"), float("-inf")) else value
