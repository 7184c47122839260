"""The `dbaccessor sql` command: a `shell` back end that runs statements through the DB-API."""

from __future__ import annotations

import collections
import contextlib
import itertools
import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

import msgspec

from dbaccessor import dbapi, errors
from dbaccessor.cli import csv_records, interrupts, remote, shell
from dbaccessor.dbapi import dumps, pragmas
from dbaccessor.sql import display, statements
from dbaccessor.sql.statements import Kind
from dbaccessor.standalone import member_client, paths
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output
from dbaccessor.support.text.reader import Unreadable

_MAX_STATEMENT_CHARACTERS = 256 << 20
_ROLLED_BACK = (
    "the transaction was rolled back, so none of its changes were stored; if this is a dump, sqlite3 could not read"
    " the whole file: repair it with sqlite3's .recover command"
)


class _Result(shell.Result, frozen=True, rename="kebab"):
    rows_affected: int


class Shell:
    """One run of `dbaccessor sql`, with its connection.

    Each write is committed immediately, unless it follows BEGIN. `output_format` is "text", "csv", or "json", which
    prints each result as one line.
    """

    max_statement_characters: ClassVar[int] = _MAX_STATEMENT_CHARACTERS
    failures: ClassVar[tuple[type[Exception], ...]] = (errors.DbAccessorError, dbapi.Error, standard_output.Unprintable)

    def __init__(self, source: Path | remote.Client, database: str, *, may_write: bool, output_format: str) -> None:
        self._connection = _connect_locally(source, database) if isinstance(source, Path) else source.connect(database)
        self._connection.text_factory = _text_or_bytes
        self.database = database
        self.may_write = may_write
        self._is_read_only = isinstance(source, remote.Client) and source.is_read_only
        self._output_format = output_format
        self._executed_count = 0
        self._is_interactive = False
        self._pending: collections.deque[tuple[int, str]] = collections.deque()  # With their line numbers.
        self._has_counted_rows = False

    def run(self, script: str | None) -> None:
        """Run `script`, or else read from stdin. Only an interactive shell continues after an error or a ROLLBACK."""
        self._is_interactive = script is None and sys.stdin.isatty()
        with contextlib.closing(self._connection):
            with contextlib.suppress(shell.Quit):
                if self._is_interactive:
                    shell.run_terminal(self)
                else:
                    self._run_script(script)
            if self._connection.in_transaction:
                raise errors.Refused("the last transaction was rolled back because it had no COMMIT")

    def _run_script(self, script: str | None) -> None:
        """Run together the statements that have arrived together, so that their writes can be batched."""
        try:
            for numbered_text in shell.read_script(self, script, before_wait=self._run_pending):
                self._pending.append(numbered_text)
        except Unreadable:
            self._run_pending()
            raise
        self._run_pending()

    def _run_pending(self) -> None:
        try:
            texts = [text for _, text in self._pending]
            for is_command, group in itertools.groupby(texts, lambda text: text.startswith(".")):
                if is_command:
                    for command in group:
                        self._run_next(command)
                else:
                    self._connection._run_statements("\n".join(group), self._run_next, self._note_batched)
        except self.failures as error:
            if self._pending:
                shell.name_line(error, self._pending[0][0])
            raise

    def _run_next(self, text: str) -> bool:
        """Run a statement or a command, and return whether it has changed rows."""
        self._has_counted_rows = False
        shell.run_one(self, text)
        self._pending.popleft()
        return self._has_counted_rows

    def _note_batched(self, row_counts: Sequence[int]) -> None:
        for count in row_counts:
            self._pending.popleft()
            self._print_count(count)
        self._note_progress(len(row_counts))

    def _print_count(self, count: int) -> None:
        self.print_result(_Result((), (), count), [f"rows changed: {count}"])

    def commands(self) -> Mapping[str, shell.Command]:
        return {}

    def execute(self, statement: str) -> None:
        text, values = dumps.bind_long_literals(statement)
        parsed = None if pragmas.parse(text) else statements.read(text)
        if parsed and parsed.kind is not Kind.READ:
            if not self.may_write:
                remedy = "this certificate only permits reading" if self._is_read_only else "add --write to allow it"
                raise errors.Refused(f"{parsed.verb} may modify the database: {remedy}")
            interrupts.defer()
        cursor = self._connection.execute(text, values)
        if parsed and (parsed.verb, parsed.kind) == ("ROLLBACK", Kind.CONTROL) and not self._is_interactive:
            raise errors.Refused(_ROLLED_BACK)
        result = _fetch(cursor)
        self._has_counted_rows = cursor.rowcount >= 0
        if result.columns or cursor.rowcount < 0:
            self.print_result(result, result.lines() if result.columns else [])
        else:
            self._print_count(cursor.rowcount)
        self._note_progress(1)

    def _note_progress(self, statement_count: int) -> None:
        self._executed_count += statement_count
        if self.may_write:
            rollback_note = ", and the open transaction was rolled back" if self._connection.in_transaction else ""
            outcome = f"execution stopped after statement {self._executed_count}{rollback_note}"
            interrupts.describe(lambda: outcome)

    def read(self, query: str) -> shell.Result:
        return _fetch(self._connection.execute(query))

    def print_result(self, document: object, lines: Iterable[str], *, is_data: bool = False) -> None:
        if self._output_format == "json":
            standard_output.print_json(json.dumps(msgspec.to_builtins(document)))
        elif self._output_format == "csv" and isinstance(document, shell.Result):
            if document.columns:
                standard_output.print_data(csv_records.render(document), csv_records.ENDING)
            else:
                standard_output.print_lines(lines, sys.stderr)  # A row count would look like a record.
        elif is_data:
            standard_output.print_data(lines)
        else:
            standard_output.print_lines(lines)

    def warn(self, sentence: str) -> None:
        standard_output.warn(plain(sentence))


def _connect_locally(directory: Path, database: str) -> dbapi.Connection:
    if not paths.has_member(directory):
        with contextlib.suppress(FileNotFoundError):
            next(directory.iterdir(), None)  # Raises PermissionError for the wrong user.
        if member_client.ask(directory) is None:
            raise errors.Refused(f"no member has run in {directory}: specify a member's state directory before the SQL")
    return dbapi.connect(directory, database=database, autocommit=True)


def _fetch(cursor: dbapi.Cursor) -> _Result:
    rows = tuple(tuple(map(display.as_json, row)) for row in cursor.fetchall())
    return _Result(tuple(name for name, *_ in cursor.description or ()), rows, max(0, cursor.rowcount))


def _text_or_bytes(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data
