"""Formats a query's result as CSV, for `dbaccessor sql` and `hactl sql`."""

from __future__ import annotations

from collections.abc import Iterator

from dbaccessor.cli.shell import Result
from dbaccessor.sql import display
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text.standard_output import Unprintable

ENDING = "\r\n"
# A spreadsheet evaluates a cell that starts with one of these.
_FORMULA_PREFIXES = ("=", "+", "-", "@")


def render(result: Result) -> Iterator[str]:
    """Yield RFC 4180 records. Only strings are quoted, so 7 differs from "7", and NULL from "".

    Raises Unprintable for a string that a spreadsheet would run.
    """
    for row in (result.columns, *result.rows):
        yield ",".join(map(_format_field, row))


def _format_field(value: object) -> str:
    if not isinstance(value, str):
        return "" if value is None else display.as_text(value)
    if _is_formula(value):
        raise Unprintable(
            f"a spreadsheet would run the string {plain(value, 40)} as a formula: use --format json, or prefix it with"
            " an apostrophe in the query, as in '''' || name"
        )
    return '"{}"'.format(value.replace('"', '""'))


def _is_formula(text: str) -> bool:
    """Return whether a spreadsheet could call a function or a program, unlike for a phone number or `@name`."""
    text = text.lstrip()
    may_call = text.startswith("=") or (text.startswith(_FORMULA_PREFIXES) and ("(" in text or "|" in text))
    return may_call and any(map(str.isalpha, text))
