"""SQL that gives the results of common functions in Python, so that the leader can run a statement that calls them."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token

# The comments in the edits let `rewriting.original_name` tell them from the program's own text.

REGEXP: Final = "REGEXP"
# A pattern, a text, and whether `re.search` finds one in the other.
_SEARCHES: Final = (
    *((r"\d", "a1b", True), ("B", "abc", False), ("^b", "a\nb", False), ("a.b", "a\nb", False)),
    *(("b", "ABC", False), ("^$", "", True), ("", "a", True), ("^a", " a", False), (r"\w", "é", True)),
)
_PLAIN_REGEXP: Final = "the leader cannot call your regexp here: write x REGEXP (pattern), and not in a definition"

_UNITS: Final = ("year", "month", "day", "hour", "minute", "second")
# For each of peewee's functions, the type of its result, and a format of strftime for each unit.
_PEEWEE: Final = {
    "DATE_PART": ("INTEGER", ("%Y", "%m", "%d", "%H", "%M", "%S")),
    "DATE_TRUNC": (
        "TEXT",
        (
            *("%Y-01-01 00:00:00", "%Y-%m-01 00:00:00", "%Y-%m-%d 00:00:00"),
            *("%Y-%m-%d %H:00:00", "%Y-%m-%d %H:%M:00", "%Y-%m-%d %H:%M:%S"),
        ),
    ),
}


def is_search(function: Callable[[str, str], object]) -> bool:
    """Return whether a `regexp` behaves like `re.search`, as the member's own does."""
    with contextlib.suppress(Exception):
        return all(function(pattern, text) == found for pattern, text, found in _SEARCHES)
    return False


def results_for_null(regexp: Callable[[str, Any], object]) -> list[object]:
    """Return what a `regexp` gives for NULL, with a pattern that matches every text and one that matches none."""
    with contextlib.suppress(Exception):
        return [regexp(pattern, None) for pattern in ("^", "a^")]
    return [None, None]


def is_of_peewee(name: str, function: object) -> bool:
    return name.upper() in _PEEWEE and getattr(function, "__module__", None) == "peewee"


def regexp_without_null(sql: str) -> Iterator[Edit]:
    """Make each REGEXP false for NULL. The member's own gives NULL, with which NOT REGEXP would skip the row."""
    found = tokens.split(sql) if REGEXP in sql.upper() else []
    padded = [*found, *[Token("end", "", -1, len(sql), len(sql))] * 3]
    for at in (at for at, token in enumerate(found) if token.is_word(REGEXP)):
        if found[0].is_word("CREATE", "ALTER"):
            raise NotSupportedError(_PLAIN_REGEXP)
        if call := _call_with_two_arguments(found, at):
            yield Edit(found[at].start, found[at].start, "coalesce(/*regexp*/")
            yield Edit(call[1].end, call[1].end, ", /*regexp*/0)")
            continue
        after = rewriting.skip_pattern(padded, at + 1, _PLAIN_REGEXP)
        if padded[after].kind not in ("word", "quoted", "end") and padded[after].text not in ",)=!":
            raise NotSupportedError(_PLAIN_REGEXP)
        end = padded[after - 1].end
        # IS has the precedence of REGEXP, so it applies to the whole comparison.
        yield Edit(end, end, " IS NOT /*regexp*/(0)" if found[at - 1].is_word("NOT") else " IS /*regexp*/(1)")


def peewee_dates(sql: str, names: Collection[str]) -> Iterator[Edit]:
    """Replace peewee's functions for `.year` and `.truncate()`. As they do, ignore what follows the seconds."""
    found = tokens.split(sql) if "DATE_" in sql.upper() else []
    for at, name in enumerate(found):
        if name.is_word(*names) and (call := _call_with_two_arguments(found, at)):
            comma, closing = call
            kind, formats = _PEEWEE[name.text]
            cases = " ".join(f"WHEN '{unit}' THEN '{form}'" for unit, form in zip(_UNITS, formats, strict=True))
            # The + removes the affinity of CAST, because the result of a function has none.
            yield Edit(name.start, found[at + 1].end, f"(+CAST(/*{name.text}*/strftime(CASE ")
            yield Edit(comma.start, comma.end, f" {cases} END, substr(")
            yield Edit(closing.start, closing.end, f", 1, 19)) AS {kind}))")


def _call_with_two_arguments(found: list[Token], at: int) -> tuple[Token, Token] | None:
    """If the name at this position is such a call, return its comma and its closing parenthesis."""
    commas: list[Token] = []
    for token in found[at + 1 :]:
        if token.depth <= found[at].depth:
            return (commas[0], token) if len(commas) == 1 else None
        if (token.kind, token.text, token.depth) == ("other", ",", found[at].depth + 1):
            commas.append(token)
    return None
