"""The read loop shared by `dbaccessor sql` and `hactl sql`. It passes statements and dot-commands to a back end."""

from __future__ import annotations

import contextlib
import io
import sys
from dataclasses import dataclass
from typing import ClassVar, Protocol

from dbaccessor.sql import sql_script
from dbaccessor.support.text import reader


@dataclass(frozen=True)
class Rules:
    """The behaviour that differs between the two shells."""

    max_statement_characters: int
    errors: tuple[type[Exception], ...]
    """The exceptions that a failed statement raises. They abort a script, but not an interactive session."""
    error_names_script_line: bool
    error_skips_rest_of_typed_line: bool
    survives_ctrl_c: bool


class Backend(Protocol):
    """Runs statements on a database, and prints in the formats of its command."""

    rules: ClassVar[Rules]

    def execute(self, text: str) -> None:
        """Run a statement or one of the back end's dot-commands, and print the result."""

    def prompt(self, *, is_continued: bool) -> str: ...

    def print_help(self) -> None: ...

    def warn(self, sentence: str) -> None: ...


class Quit(Exception):
    """Raised by the `run_…` functions when the input contains `.quit` or `.exit`."""


def split_command(text: str) -> tuple[str, str]:
    """Return the first word of a dot-command, and its argument."""
    word, _, argument = text.strip().rstrip(";").strip().partition(" ")
    return word, argument.strip()


def run_one(backend: Backend, text: str) -> None:
    """Run one statement or dot-command."""
    # A statement may be hundreds of megabytes long, so only split dot-commands.
    word = split_command(text)[0] if text.lstrip().startswith(".") else None
    if word in (".quit", ".exit"):
        raise Quit
    if word == ".help":
        backend.print_help()
    else:
        backend.execute(text)


def run_script(backend: Backend, script: str | None = None) -> None:
    """Run `script`, or else stdin, up to the first error. Raises Unreadable, and the back end's errors."""
    rules = backend.rules
    if script is None:
        lines = reader.lines(sys.stdin.buffer, "stdin", rules.max_statement_characters, exact=True)
    else:
        lines = io.StringIO(script, newline="")
    for number, text in sql_script.numbered(lines, rules.max_statement_characters):
        try:
            run_one(backend, text)
        except rules.errors as error:
            if rules.error_names_script_line:
                error.args = (f"line {number}: {error}",)
            raise


def run_terminal(backend: Backend) -> None:
    """Prompt for statements and run them, until Ctrl-D."""
    with contextlib.suppress(ImportError):
        import readline  # noqa: F401 -- importing it gives input() its history and keys.
    rules = backend.rules
    splitter = sql_script.Splitter(rules.max_statement_characters)
    while True:
        try:
            line = input(backend.prompt(is_continued=bool(splitter.pending)))
            texts = list(splitter.feed(line + "\n"))
        except EOFError:
            return
        except KeyboardInterrupt:
            if not rules.survives_ctrl_c:
                raise
            print(flush=True)
            splitter = sql_script.Splitter(rules.max_statement_characters)
        else:
            _run_typed_line(backend, texts)


def _run_typed_line(backend: Backend, texts: list[str]) -> None:
    rules = backend.rules
    for text in texts:
        try:
            run_one(backend, text)
        except rules.errors as error:
            backend.warn(str(error))
            if rules.error_skips_rest_of_typed_line:
                return
        except KeyboardInterrupt:
            if not rules.survives_ctrl_c:
                raise
            backend.warn("the statement was cancelled")
            return
