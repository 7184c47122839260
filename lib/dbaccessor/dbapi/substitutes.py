"""SQL that gives the results of common functions in Python, so that the leader can run a statement that calls them."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.regexp_proof import Search
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token

# The comments in the edits let `rewriting.original_name` tell them from the program's own text.

REGEXP: Final = "REGEXP"
_PLAIN_REGEXP: Final = "the leader cannot call your regexp here: write (x) REGEXP (pattern), and not in a definition"
_BEFORE_OPERAND: Final = (
    "SELECT",
    "DISTINCT",
    "WHERE",
    "ON",
    "HAVING",
    "BY",
    "AND",
    "OR",
    "NOT",
    "WHEN",
    "THEN",
    "ELSE",
)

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


def is_of_peewee(name: str, function: object) -> bool:
    return name.upper() in _PEEWEE and getattr(function, "__module__", None) == "peewee"


def regexp(sql: str, search: Search) -> Iterator[Edit]:
    """Let each REGEXP treat values that are not text as the program's function does.

    The member's own reads a number as text. For NULL it gives NULL, with which NOT REGEXP would skip the row.
    """
    found = tokens.split(sql) if any(search) and REGEXP in sql.upper() else []
    padded = [*found, *[Token("end", "", -1, len(sql), len(sql))] * 3]
    for at in (at for at, token in enumerate(found) if token.is_word(REGEXP)):
        if found[0].is_word("CREATE", "ALTER"):
            raise NotSupportedError(_PLAIN_REGEXP)
        is_negated = found[at - 1].is_word("NOT")
        if call := _call_with_two_arguments(found, at):
            if search.takes_only_text:
                yield from _only_text(call[0].end, call[1].start)
            if search.is_false_for_null:
                yield Edit(found[at].start, found[at].start, "coalesce(/*regexp*/")
                yield Edit(call[1].end, call[1].end, ", /*regexp*/0)")
            continue
        if search.takes_only_text:
            last = at - 1 - is_negated
            yield from _only_text(found[_start_of_operand(found, last)].start, found[last].end)
        if search.is_false_for_null:
            after = rewriting.skip_pattern(padded, at + 1, _PLAIN_REGEXP)
            if padded[after].kind not in ("word", "quoted", "end") and padded[after].text not in ",)=!":
                raise NotSupportedError(_PLAIN_REGEXP)
            end = padded[after - 1].end
            # IS has the precedence of REGEXP, so it applies to the whole comparison.
            yield Edit(end, end, " IS NOT /*regexp*/(0)" if is_negated else " IS /*regexp*/(1)")


def _only_text(start: int, end: int) -> Iterator[Edit]:
    """Turn any value but a text into NULL. The operand stands only once, because it may have a parameter."""
    yield Edit(start, start, "(SELECT /*regexp*/v FROM (SELECT ")
    yield Edit(end, end, " AS /*regexp*/v) WHERE typeof(v) = 'text')")


def _start_of_operand(found: list[Token], last: int) -> int:
    """Return where the column, value, call or parenthesis that ends here begins. Raises NotSupportedError."""
    at = last
    if (found[at].kind, found[at].text) == ("other", ")"):
        at = next((n for n in reversed(range(at)) if found[n].depth <= found[last].depth), 0) + 1
        at -= at > 1 and found[at - 1].kind == "word" and not found[at - 1].is_word(*_BEFORE_OPERAND)
    while at > 2 and (found[at - 1].kind, found[at - 1].text) == ("other", "."):
        at -= 2
    before = found[at - 1]
    if not (before.is_word(*_BEFORE_OPERAND) or (before.kind == "other" and before.text in "(,")):
        raise NotSupportedError(_PLAIN_REGEXP)
    return at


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
