"""Prints rows as aligned columns."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dbaccessor.plaintext import plain


def show(header: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    """Control characters are escaped, so that no value can command the terminal."""
    lines = [[plain(cell, None) for cell in row] for row in (header, *rows)]
    widths = [min(60, max(map(len, column))) for column in zip(*lines, strict=True)]
    for line in lines:
        print("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())
