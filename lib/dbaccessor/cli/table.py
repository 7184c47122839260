"""Formats lines and tables. Control characters are escaped to prevent terminal injection."""

from __future__ import annotations

import operator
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
    """Return a header line and one line per row. Non-printable characters are escaped."""
    table = [row if "".join(row).isprintable() else [plain(cell, None) for cell in row] for row in (head, *rows)]
    widths = [min(max(map(len, map(operator.itemgetter(i), table))), _MAX_PADDING) for i in range(len(head))]
    layout = "  ".join(f"{{:{width or ''}}}" for width in widths)
    return (layout.format(*row).rstrip() for row in table)
