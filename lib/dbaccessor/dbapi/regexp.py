"""Substitutes the member's `regexp` where a program's own cannot run, if the two agree on `regexp_samples`."""

from __future__ import annotations

import functools
import logging
from collections.abc import Iterator, Sequence
from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.regexp_samples import Definition, Function, Search
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql.tokens import Token
from dbaccessor.support import interruptions

log = logging.getLogger(__name__)

# The SQL comments in the edits let `rewriting.original_name` distinguish them from the program's own text.

REGEXP: Final = "REGEXP"
DIFFERS: Final = "the member's built-in regexp is re.search without flags, and yours returns different results"
_FRAMEWORKS: Final = ("django", "sqlalchemy", "peewee", "playhouse")
_PLAIN_REGEXP: Final = (
    "the leader cannot call your regexp here: use the form (x) REGEXP (pattern), outside schema definitions"
)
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
    "CASE",
    "WHEN",
    "THEN",
    "ELSE",
)


class Regexp(rewriting.Rewrite):
    """Makes each REGEXP treat non-text values as the program's function does.

    The member's function reads a number as text. It returns NULL for NULL, which would make NOT REGEXP skip the row.
    """

    triggers = ("regexp",)
    sees_definitions = True

    def __init__(self) -> None:
        self.search: Search | None = None
        """None unless sampling has shown that the member's `regexp` can replace the program's."""
        self.prefers_python_function = False
        """Whether a query calls the program's function where it can, and otherwise the member's."""

    def applies_to(self, sql: str) -> bool:
        return self.search is not None and (self.search.has_other_answers or bool(self.search.refused_types))

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        assert self.search is not None
        if self.search.has_other_answers:
            yield from _edits(sql, found, self.search)
        if self.search.refused_types and not found[0].is_word("CREATE", "ALTER"):
            yield from _reject_types(self.search.refused_types, sql, found)


def is_of_framework(function: object) -> bool:
    """Return whether this function is known to be a plain search, so that no query needs to call it."""
    return str(getattr(function, "__module__", "")).partition(".")[0] in _FRAMEWORKS


def tolerant(definition: Definition) -> Function:
    """Wrap the function so that it follows the member's rules where it would fail on NULL or a number.

    Otherwise, a query would fail on a replica for a row that it accepts on the leader.
    """
    function = definition.function

    def regexp(pattern: object, value: object) -> object:
        try:
            return function(pattern, value)
        except Exception as error:
            interruptions.reraise_if_from_signal(error)
            has_null = pattern is None or value is None
            if not (has_null or isinstance(value, int | float)) or (search := definition.sample()) is None:
                raise
            if has_null:
                return False if search.is_false_for_null else None
            return function(pattern, str(value))

    return regexp


@functools.cache
def warn_of_stand_in() -> None:
    log.warning(
        "the member's built-in regexp (re.search without flags) replaces yours in writes, in the schema and in queries"
        " on the leader. The two agree on sample strings; if yours differs for other values, give it a different name"
    )


def _edits(sql: str, sql_tokens: Sequence[Token], search: Search) -> Iterator[Edit]:
    padded = [*sql_tokens, *[Token("end", "", -1, len(sql), len(sql))] * 3]
    for at in (at for at, token in enumerate(sql_tokens) if token.is_word(REGEXP)):
        if sql_tokens[0].is_word("CREATE", "ALTER"):
            raise NotSupportedError(_PLAIN_REGEXP)
        is_negated = sql_tokens[at - 1].is_word("NOT")
        if call := rewriting.call_with_two_arguments(sql_tokens, at):
            if search.takes_only_text:
                yield from _null_unless_text(call[0].end, call[1].start)
            if search.is_false_for_null:
                yield Edit(sql_tokens[at].start, sql_tokens[at].start, "coalesce(/*regexp*/")
                yield Edit(call[1].end, call[1].end, ", /*regexp*/0)")
            continue
        if search.takes_only_text:
            last = at - 1 - is_negated
            if (first := _start_of_operand(sql_tokens, last)) is None:
                raise NotSupportedError(_PLAIN_REGEXP)
            yield from _null_unless_text(sql_tokens[first].start, sql_tokens[last].end)
        if search.is_false_for_null:
            after = rewriting.skip_pattern(padded, at + 1, _PLAIN_REGEXP)
            if padded[after].kind not in ("word", "quoted", "end") and padded[after].text not in ",)=!":
                raise NotSupportedError(_PLAIN_REGEXP)
            end = padded[after - 1].end
            # IS has the precedence of REGEXP, so it applies to the whole comparison.
            yield Edit(end, end, " IS NOT /*regexp*/(0)" if is_negated else " IS /*regexp*/(1)")


def _reject_types(types: Sequence[str], sql: str, sql_tokens: Sequence[Token]) -> Iterator[Edit]:
    """Yield edits that raise an error for values of these types, whose `str` the member's `regexp` would search."""
    type_list = ", ".join(map(rewriting.literal, types))
    for at in (at for at, token in enumerate(sql_tokens) if token.is_word(REGEXP)):
        if not sql_tokens[at - 1].is_word("INTO") and (call := rewriting.call_with_two_arguments(sql_tokens, at)):
            start = call[0].end
            end = call[1].start
        else:
            last = at - 1 - sql_tokens[at - 1].is_word("NOT")
            first = _start_of_operand(sql_tokens, last)
            # Most longer operands, such as `a || b`, yield no blob.
            if first is None or not _can_be_blob(sql_tokens[last]):
                continue
            start = sql_tokens[first].start
            end = sql_tokens[last].end
        kind = f"typeof{rewriting.repeatable(sql, sql_tokens, start, end)}"
        # SQL has no function that raises an error, but the error for a bad JSON path quotes the path.
        error = f"json_extract('0', 'the regexp of the member cannot stand in for yours for the type ' || {kind})"
        yield Edit(start, start, "(nullif(/*regexp*/")
        yield Edit(end, end, f", CASE WHEN {kind} IN /*regexp*/({type_list}) THEN {error} END))")


def _can_be_blob(last: Token) -> bool:
    """Return whether a column, a parameter or a call ends with this token. A column may also be named regexp."""
    if last.kind == "other":
        return last.text == ")"
    return not last.is_word(*_BEFORE_OPERAND, "END", "NULL", "ISNULL", "NOTNULL")


def _null_unless_text(start: int, end: int) -> Iterator[Edit]:
    """Yield edits that turn non-text values into NULL. The operand appears only once, as it may contain a parameter."""
    yield Edit(start, start, "(SELECT /*regexp*/v FROM (SELECT ")
    yield Edit(end, end, " AS /*regexp*/v) WHERE typeof(v) = 'text')")


def _start_of_operand(sql_tokens: Sequence[Token], last: int) -> int | None:
    """Return where the column, value, call or parenthesis ending at `last` begins, or None for a longer operand."""
    at = last
    if (sql_tokens[at].kind, sql_tokens[at].text) == ("other", ")"):
        at = next((n for n in reversed(range(at)) if sql_tokens[n].depth <= sql_tokens[last].depth), 0) + 1
        at -= at > 1 and sql_tokens[at - 1].kind == "word" and not sql_tokens[at - 1].is_word(*_BEFORE_OPERAND)
    while at > 2 and (sql_tokens[at - 1].kind, sql_tokens[at - 1].text) == ("other", "."):
        at -= 2
    before = sql_tokens[at - 1]
    return at if before.is_word(*_BEFORE_OPERAND) or rewriting.is_sign(before, "(,") else None
