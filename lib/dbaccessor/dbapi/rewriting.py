"""Base classes for special SQL handling: a `Rewrite` edits a statement, and an `Answer` handles it in the client.

Both emulate SQLite's per-connection state, because the leader's connections are pooled. Rewritten SQL is validated like
any other, so nothing here can bypass `dbaccessor.sql.statements`.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.tokens import Token
from dbaccessor.sql.values import Value

NOTHING: Final = Result(None, 0)
# SQLite turns each of these keywords and operators into a call of the function with that name.
_CALLING_KEYWORDS: Final = ("LIKE", "GLOB", "REGEXP", "MATCH", "CURRENT_DATE", "CURRENT_TIME", "CURRENT_TIMESTAMP")
_ARROW: Final = re.compile("->>?")
_BEFORE_TABLE: Final = ("INTO", "TABLE", "EXISTS", "REFERENCES")


@dataclass(frozen=True)
class Edit:
    """A replacement for a part of a statement's text."""

    start: int
    end: int
    text: str


class Answer:
    """A kind of statement that the connection handles itself."""

    triggers: ClassVar[tuple[str, ...]]
    """Lower-case words. `result` is called only for statements that contain one of them."""

    def result(self, sql: str) -> Result | None:
        """Return the statement's result, or None if it is not of this kind."""
        raise NotImplementedError


class Rewrite:
    """A change to the text of statements, before they are sent."""

    triggers: ClassVar[tuple[str, ...]]
    """Lower-case words. The methods are called only for statements that contain one of them."""
    sees_definitions: ClassVar[bool] = False
    """Whether they also see CREATE and ALTER. An edit there would be stored, and apply to all connections."""

    @property
    def is_active(self) -> bool:
        """False if the connection's current settings rule out any edits."""
        return True

    def applies_to(self, sql: str) -> bool:
        """Return False if there are definitely no edits, which avoids scanning the tokens."""
        return self.is_active

    def edits(self, sql: str, found: Sequence[Token]) -> Iterable[Edit]:
        """Return the edits for `sql`, whose tokens are `found`. Raises NotSupportedError if none is correct."""
        raise NotImplementedError


class Substitute(Rewrite):
    """A rewrite that replaces a framework's Python functions with SQL."""

    def offer(self, name: str, function: object) -> bool:
        """Record a new definition of this name, and return whether calls to it will be replaced."""
        raise NotImplementedError


def apply(sql: str, edits: Iterable[Edit]) -> str:
    parts: list[str] = []
    position = 0
    for edit in sorted(edits, key=lambda edit: (edit.start, edit.end)):
        parts += sql[position : edit.start], edit.text
        position = edit.end
    return "".join(parts) + sql[position:]


def original_name(column: str, sql: str, edits: Iterable[Edit]) -> str:
    """Undo the edits in the name of a result column, because SQLite names an expression by its text."""
    for edit in edits:
        column = column.replace(edit.text, sql[edit.start : edit.end], 1)
    return column


def called(sql: str, names: Collection[str]) -> str | None:
    """Return one of these functions or collations that the statement uses, or None. `names` must be upper case."""
    if not any(name in sql.upper() for name in names):
        return None
    sql_tokens = tokens.split(sql)
    for before, token, after in zip(sql_tokens, sql_tokens[1:], [*sql_tokens[2:], sql_tokens[0]], strict=False):
        is_indexed_table = before.is_word("ON") and not before.depth and sql_tokens[1].is_word("INDEX", "UNIQUE")
        is_call = is_sign(after, "(") and not (before.is_word(*_BEFORE_TABLE) or is_indexed_table)
        is_use = is_call or before.is_word("COLLATE") or token.is_word(*_CALLING_KEYWORDS)
        if is_use and token.text.upper() in names:
            return token.text.lower()
        if is_sign(token, "-") and (arrow := _ARROW.match(sql, token.start)) and arrow[0] in names:
            return arrow[0]
    return None


def expanded(sql: str, values: Sequence[Value]) -> str:
    """Return the statement with its values in place of the parameters, for a trace."""
    if not values:
        return sql
    marks = numbered_parameters(tokens.split(sql))
    return apply(sql, [Edit(token.start, token.end, literal(values[number - 1])) for token, number in marks])


def numbered_parameters(found: Iterable[Token]) -> Iterator[tuple[Token, int]]:
    """Yield each parameter of a statement, with the number that SQLite gives it."""
    numbers_of_names: dict[str, int] = {}
    highest = 0
    for token in found:
        if token.kind == "named":
            number = numbers_of_names.setdefault(token.text, highest + 1)
        elif token.kind == "mark":
            number = int(token.text[1:] or highest + 1)
        else:
            continue
        highest = max(highest, number)
        yield token, number


def repeatable(sql: str, found: Sequence[Token], start: int, end: int) -> str:
    """Return the expression with each `?` numbered, so that repeating it consumes no extra parameter."""
    numbers = [
        Edit(token.start - start, token.end - start, f"?{number}")
        for token, number in numbered_parameters(found)
        if token.text == "?" and start <= token.start < end
    ]
    return f"({apply(sql[start:end], numbers)})"


def literal(value: Value) -> str:
    match value:
        case None:
            return "NULL"
        case str():
            return tokens.string_literal(value)
        case bytes():
            return f"x'{value.hex()}'"
        case _:
            return repr(value + 0)


def skip_pattern(padded: Sequence[Token], at: int, remedy: str) -> int:
    """Return the index after a pattern of operands joined by ||. Raises NotSupportedError for any other pattern."""
    while True:
        first = padded[at]
        if not is_sign(first, "("):
            if first.kind in ("other", "end") or first.is_word("CASE", "NOT"):
                raise NotSupportedError(remedy)
            at += 1
            while is_sign(padded[at], "."):
                at += 2
        if is_sign(opening := padded[at], "("):
            closing = next(n for n in range(at, len(padded)) if padded[n].depth < max(opening.depth, 0))
            if opening is first and any(is_sign(t, ",") and t.depth == first.depth for t in padded[at:closing]):
                raise NotSupportedError(remedy)  # The function like(pattern, text).
            at = closing + 1
        if not (is_sign(padded[at], "|") and is_sign(padded[at + 1], "|")):
            return at
        at += 2


def call_with_two_arguments(found: Sequence[Token], at: int) -> tuple[Token, Token] | None:
    """If the name at index `at` starts a two-argument call, return its comma and closing parenthesis."""
    commas: list[Token] = []
    for token in found[at + 1 :]:
        if token.depth <= found[at].depth:
            return (commas[0], token) if len(commas) == 1 else None
        if (token.kind, token.text, token.depth) == ("other", ",", found[at].depth + 1):
            commas.append(token)
    return None


def has_quoted_call(sql_tokens: Sequence[Token], function: str) -> bool:
    """Return whether the statement calls `function` by its quoted name, as in `"like"(pattern, text)`."""
    return any(
        (name.kind, name.text.upper()) == ("quoted", function.upper())
        and is_sign(after, "(")
        and not statements.is_table_name(sql_tokens, at)
        for at, (name, after) in enumerate(itertools.pairwise(sql_tokens))
    )


def is_sign(token: Token, signs: str) -> bool:
    return token.kind == "other" and token.text in signs
