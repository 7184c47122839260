"""Prints everything that `dbaccessor`, `hactl` and `python -m dbaccessor.authority` show.

Text for people is escaped, so that it cannot move the cursor or forge a line. Data is exact, or the command fails.
"""

from __future__ import annotations

import argparse
import io
import json
import logging
import re
import sys
from collections.abc import Iterable
from typing import Final, NoReturn, TextIO

from dbaccessor.support.sanitize import PlainFormatter, plain

# A terminal translates or obeys these: all control characters except the tab, and those that reorder text.
_TERMINAL_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


class Unprintable(Exception):
    """Data cannot be printed both exactly and safely, so none of it was printed."""


class ArgumentParser(argparse.ArgumentParser):
    """A parser that escapes the arguments which its errors quote."""

    def error(self, message: str) -> NoReturn:
        super().error(plain(message, None))


def set_up() -> None:
    """Print UTF-8 in any locale, and escape the warnings that libraries log."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")
    if logging.lastResort is not None:
        logging.lastResort.setFormatter(PlainFormatter())


def print_lines(lines: Iterable[str], file: TextIO | None = None) -> None:
    """Print lines for a person, with every non-printable character escaped."""
    for line in lines:
        print(plain(line, None), file=file)


def print_line(line: str) -> None:
    print_lines([line])


def warn(line: str) -> None:
    print_lines([line], sys.stderr)


def confirm(question: str) -> bool:
    """Ask a yes-or-no question. Without a terminal, the answer is no."""
    if not sys.stdin.isatty():
        return False
    print(f"{plain(question, None)} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def print_data(records: Iterable[str], ending: str = "\n") -> None:
    """Print each record exactly, followed by `ending`, or on a terminal by the terminal's own line ending.

    Raises Unprintable if a terminal would change or obey part of a record. Escaping it would corrupt the data, because
    `juju ssh` provides a terminal even if its own output goes to a file.
    """
    records = list(records)
    if _is_terminal():
        ending = "\n"
        if control := next(filter(None, map(_TERMINAL_CONTROL.search, records)), None):
            raise Unprintable(
                f"the output contains the character {plain(control[0])}, which a terminal would change or obey:"
                " redirect it to a file on this machine, use `juju ssh --pty=false`, or choose --format json"
            )
    for record in records:
        print(record, end=ending)


def print_json(text: str) -> None:
    """Print encoded JSON. Non-printable characters get JSON's own escapes, which leave the values unchanged."""
    if not text.isprintable():
        text = "".join(c if c.isprintable() or c == "\n" else json.dumps(c)[1:-1] for c in text)
    print(text)


def clear_screen() -> None:
    """Clear a terminal, or else print an empty line."""
    print("\x1b[H\x1b[J" if _is_terminal() else "\n", end="")


def flush() -> None:
    print(end="", flush=True)


def _is_terminal() -> bool:
    return sys.stdout is not None and sys.stdout.isatty()
