"""The SQL shell of `dbaccessor sql` and `hactl sql`: its read loop and dot-commands. A back end runs the statements."""

from __future__ import annotations

import contextlib
import io
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, ClassVar, NamedTuple, Protocol, cast

import msgspec

from dbaccessor import errors
from dbaccessor.cli import table
from dbaccessor.sql import display, internal_tables, sql_script, tokens
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import reader, spelling, standard_output

_PART_BYTES = 1 << 20
_HELP = """\
End each statement with a semicolon. Statements are read-only without --write.
Ctrl-D exits. Ctrl-C cancels a statement, or exits if --write was given.
.tables [NAME]  list the tables and views; NAME may be a LIKE pattern
.schema [NAME]  show the SQL statements that created them, and their indexes and triggers
{}.quit           exit the shell"""


class Result(msgspec.Struct, frozen=True):
    """The result of a statement. Its values are those of `display.as_json`."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]

    def lines(self) -> Iterator[str]:
        return table.columns(self.columns, ([display.as_text(value) for value in row] for row in self.rows))


class Command(NamedTuple):
    """A dot-command that only one back end has. `run` receives the rest of the line."""

    help: str
    run: Callable[[str], None]


class Backend(Protocol):
    """Runs statements on a database, and prints in the formats of its command."""

    max_statement_characters: ClassVar[int]
    failures: ClassVar[tuple[type[Exception], ...]]
    """Refused, and what a failed statement raises. These abort a script, but not an interactive session."""
    database: str
    may_write: bool

    def commands(self) -> Mapping[str, Command]: ...

    def execute(self, statement: str) -> None:
        """Run a statement, and print its result."""

    def read(self, query: str) -> Result: ...

    def print_result(self, document: object, lines: Iterable[str], *, is_data: bool = False) -> None:
        """Print the document in a format for programs, or else the lines, which are escaped unless `is_data`."""

    def warn(self, sentence: str) -> None: ...


class Quit(Exception):
    """Raised by the `run_…` functions when the input contains `.quit` or `.exit`."""


class _Stdin(io.RawIOBase):
    """Reads stdin in large parts, and calls `before_wait` before each of them."""

    def __init__(self, before_wait: Callable[[], None]) -> None:
        self._before_wait = before_wait
        self._part = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._part.readinto(buffer):
            return count
        self._before_wait()
        self._part = io.BytesIO(cast(io.BufferedReader, sys.stdin.buffer).read1(_PART_BYTES))
        return self._part.readinto(buffer)


def run_one(backend: Backend, text: str, *, is_interactive: bool = False) -> None:
    """Run one statement or dot-command. Raises Refused for an invalid dot-command, and the back end's failures."""
    if text.lstrip().startswith("."):
        word, _, argument = text.strip().rstrip(";").strip().partition(" ")
        _run_command(backend, word, argument.strip(), is_interactive)
    else:
        backend.execute(text)


def run_script(backend: Backend, script: str | None = None) -> None:
    """Run `script`, or else stdin, up to the first error. Raises Unreadable, and the errors of `run_one`."""
    for number, text in read_script(backend, script):
        try:
            run_one(backend, text)
        except backend.failures as error:
            name_line(error, number)
            raise


def read_script(
    backend: Backend, script: str | None, before_wait: Callable[[], None] = lambda: None
) -> Iterator[tuple[int, str]]:
    """Yield the statements of `script`, or else of stdin, each with its line number. Raises Unreadable.

    `before_wait` is called whenever the input that has arrived is used up.
    """
    if script is None:
        stdin = io.BufferedReader(_Stdin(before_wait))
        lines = reader.lines(stdin, "stdin", backend.max_statement_characters, exact=True)
    else:
        lines = io.StringIO(script, newline="")
    return sql_script.numbered(lines, backend.max_statement_characters)


def name_line(error: Exception, number: int) -> None:
    error.args = (f"line {number}: {error}",)


def run_terminal(backend: Backend) -> None:
    """Prompt for statements and run them, until Ctrl-D. An error or Ctrl-C discards the rest of the typed input."""
    with contextlib.suppress(ImportError):
        import readline  # noqa: F401 -- importing it gives input() its history and keys.
    standard_output.print_line("End each statement with a semicolon. Type .help for help, and press Ctrl-D to exit.")
    splitter = sql_script.Splitter(backend.max_statement_characters)
    while True:
        try:
            line = input("… " if splitter.pending else f"{plain(backend.database)}> ")
            for text in splitter.feed(line + "\n"):
                run_one(backend, text, is_interactive=True)
            continue
        except EOFError:
            standard_output.print_line("")
            return
        except KeyboardInterrupt:
            if backend.may_write:
                raise  # A write may have taken effect, so exit and let `interrupts` report the outcome.
            standard_output.print_line("")
            standard_output.flush()
            backend.warn("the statement was cancelled")
        except backend.failures as error:
            backend.warn(str(error))
        splitter = sql_script.Splitter(backend.max_statement_characters)


def _run_command(backend: Backend, word: str, argument: str, is_interactive: bool) -> None:
    commands = backend.commands()
    match word:
        case ".quit" | ".exit":
            raise Quit
        case ".help":
            text = _HELP.format("".join(f"{command.help}\n" for command in commands.values()))
            backend.print_result({"help": text}, text.splitlines())
        case ".tables":
            result = _query_schema(backend, "name", argument, "AND type IN ('table', 'view') ORDER BY name")
            backend.print_result(result, result.lines())
        case ".schema" | ".ddl":
            result = _query_schema(backend, "sql", argument, "ORDER BY rowid")
            script = "\n".join(f"{sql};" for (sql,) in result.rows)
            if is_interactive:
                backend.print_result(result, script.expandtabs().splitlines())
            else:
                backend.print_result(result, script.split("\n") if script else [], is_data=True)
        case _ if word in commands:
            commands[word].run(argument)
        case _:
            raise errors.Refused(f"unknown command {word}; .help lists all commands")


def _query_schema(backend: Backend, column: str, pattern: str, clauses: str) -> Result:
    """Return a column of `sqlite_schema` for the user's objects whose name or table matches the pattern."""
    like = tokens.string_literal(spelling.trim(pattern) or "%")
    result = backend.read(
        f"SELECT {column} FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND name NOT IN ({internal_tables.NAMES})"
        f" AND (name LIKE {like} OR tbl_name LIKE {like}) {clauses}"
    )
    if pattern and not result.rows:
        raise errors.Refused(f"no table or view matches {pattern}: use .tables to list them")
    return result
