"""Writes into a statement's text what SQLite would keep in the connection, because the leader's are pooled.

The new text is checked like any other, so nothing here can get past `dbaccessor.sql.statements`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token
from dbaccessor.sql.values import Value

_COUNTER: Final = re.compile(r"\b(last_insert_rowid|changes|total_changes)\s*\(", re.IGNORECASE)
_LIKE: Final = re.compile(r"\blike\b", re.IGNORECASE)
_BEFORE_TABLE: Final = ("INTO", "TABLE", "EXISTS", "REFERENCES")
# The steps from a pattern of LIKE to one of GLOB. After the first three, no text has two wildcards in brackets.
_QUOTING: Final = (("[", "[[]"), ("*", "[*]"), ("?", "[?]"))
_WILDCARDS: Final = (("%", "*"), ("_", "?"))
_STAND_INS: Final = ("[**]", "[??]", "[*?]")
_PLAIN_LIKE: Final = (
    "with PRAGMA case_sensitive_like, write x LIKE (pattern) ESCAPE '\\', with a literal after any ESCAPE, or use GLOB"
)


@dataclass(frozen=True)
class Edit:
    """A replacement for a part of a statement's text."""

    start: int
    end: int
    text: str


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


def counters(sql: str, read: Callable[[], Mapping[str, int | None]], *, is_known_to_leader: bool) -> Iterator[Edit]:
    """Replace the calls of these functions. If a value is None, only the transaction that has set it knows it."""
    found, values = (tokens.split(sql), read()) if _COUNTER.search(sql) else ([], {})
    for name, opening, closing in zip(found, found[1:], found[2:], strict=False):
        if name.is_word(*values) and _is(opening, "(") and _is(closing, ")"):
            if (value := values[name.text]) is not None:
                yield Edit(name.start, closing.end, f"(/*{name.text}*/0 + {value})")
            elif not is_known_to_leader:
                raise NotSupportedError(f"{name.text.lower()}() is not known after this write: use RETURNING")


def has_like(sql: str) -> bool:
    return _LIKE.search(sql) is not None and any(token.is_word("LIKE") for token in tokens.split(sql))


def case_sensitive_like(sql: str) -> Iterator[Edit]:
    """Turn each LIKE into GLOB.

    SQLite's own pragma would also change a LIKE in an index or a CHECK, and the index would no longer match its table.
    """
    found = tokens.split(sql) if _LIKE.search(sql) else []
    padded = [*found, *[Token("end", "", -1, len(sql), len(sql))] * 3]
    for at in (at for at, token in enumerate(found) if token.is_word("LIKE")):
        after = skip_pattern(padded, at + 1, _PLAIN_LIKE)
        start = end = padded[after - 1].end
        steps = [*_QUOTING, *_WILDCARDS]
        if padded[after].is_word("ESCAPE"):
            literal = padded[after + 1]
            after = after + 2
            if not re.fullmatch(r"'[^][*?%_']'", sql[literal.start : literal.end]):
                raise NotSupportedError(_PLAIN_LIKE)
            end = literal.end
            escape = literal.text
            escaped = list(zip((escape, "%", "_"), _STAND_INS, strict=True))
            steps[3:3] = [*((escape + plain, stand_in) for plain, stand_in in escaped), (escape, "")]
            steps += [(stand_in, plain) for plain, stand_in in escaped]
        if padded[after].is_word("COLLATE") or not (
            padded[after].kind in ("word", "end") or _is(padded[after], ",)=!")
        ):
            raise NotSupportedError(_PLAIN_LIKE)
        yield Edit(found[at].start, found[at].end, "GLOB " + "replace(" * len(steps))
        yield Edit(start, end, "".join(f", '{old}', '{new}')" for old, new in steps))


def called(sql: str, names: Collection[str]) -> str | None:
    """Return one of these functions or collations that the statement uses. The names are in capitals."""
    if not any(name in sql.upper() for name in names):
        return None
    found = tokens.split(sql)
    for before, token, after in zip(found, found[1:], [*found[2:], found[0]], strict=False):
        is_call = _is(after, "(") and not before.is_word(*_BEFORE_TABLE)
        is_use = is_call or before.is_word("COLLATE") or token.is_word("LIKE", "GLOB", "REGEXP", "MATCH")
        if is_use and token.text.upper() in names:
            return token.text.lower()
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


def literal(value: Value) -> str:
    match value:
        case None:
            return "NULL"
        case str():
            return "'" + value.replace("'", "''") + "'"
        case bytes():
            return f"x'{value.hex()}'"
        case _:
            return repr(value + 0)


def skip_pattern(padded: Sequence[Token], at: int, remedy: str) -> int:
    """Return the position behind operands that are joined by ||. Raises NotSupportedError for any other pattern."""
    while True:
        first = padded[at]
        if not _is(first, "("):
            if first.kind in ("other", "end") or first.is_word("CASE", "NOT"):
                raise NotSupportedError(remedy)
            at += 1
            while _is(padded[at], "."):
                at += 2
        if _is(opening := padded[at], "("):
            closing = next(n for n in range(at, len(padded)) if padded[n].depth < max(opening.depth, 0))
            if opening is first and any(_is(t, ",") and t.depth == first.depth for t in padded[at:closing]):
                raise NotSupportedError(remedy)  # The function like(pattern, text).
            at = closing + 1
        if not (_is(padded[at], "|") and _is(padded[at + 1], "|")):
            return at
        at += 2


def call_with_two_arguments(found: Sequence[Token], at: int) -> tuple[Token, Token] | None:
    """If the name at this position is such a call, return its comma and its closing parenthesis."""
    commas: list[Token] = []
    for token in found[at + 1 :]:
        if token.depth <= found[at].depth:
            return (commas[0], token) if len(commas) == 1 else None
        if (token.kind, token.text, token.depth) == ("other", ",", found[at].depth + 1):
            commas.append(token)
    return None


def _is(token: Token, signs: str) -> bool:
    return token.kind == "other" and token.text in signs
