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


def columns(head: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield a header line and one line per row. Non-printable characters are escaped."""
    table = [tuple(plain(cell, None) for cell in row) for row in (head, *rows)]
    widths = [min(max(len(row[i]) for row in table), _MAX_PADDING) for i in range(len(head))]
    for row in table:
        yield "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()


def print_lines(lines: Iterable[Line]) -> None:
    for line in lines:
        print(plain(line.plain, None))
