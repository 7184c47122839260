"""Formats and prints lines and tables. Control characters are escaped to prevent terminal injection."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from dbaccessor.support.sanitize import plain

# A longer cell shifts the rest of its own row, so that it does not multiply the size of the whole table.
_MAX_PADDING = 200


class Line(NamedTuple):
    """A line of output. `style` is a Rich style, which only hactl applies."""

    plain: str = ""
    style: str = ""


def columns(head: Sequence[str], rows: Iterable[Sequence[str]], *, underlined: bool = False) -> Iterator[str]:
    """Yield a header line and one line per row. Non-printable characters in the rows are escaped."""
    table = [tuple(head), *(tuple(plain(cell, None) for cell in row) for row in rows)]
    widths = [min(max(len(row[i]) for row in table), _MAX_PADDING) for i in range(len(head))]
    if underlined:
        table.insert(1, tuple("-" * width for width in widths))
    for row in table:
        yield "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()


def show(header: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    print_lines(map(Line, columns([plain(title, None) for title in header], rows)))


def print_lines(lines: Iterable[Line]) -> None:
    for line in lines:
        print(plain(line.plain, None))
