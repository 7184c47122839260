"""Declares BOOLEAN, DATE, DATETIME and TIMESTAMP columns as `BOOLEAN(0)` and so on for a leader of 0.11.0.

Such a leader sends the values of columns with exactly these types in a special form, in which NULL arrives as 0 or ''.
SQLite ignores the number. All tables that 0.11.0 or earlier has created have it, so results and exports remove it.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.sql.tokens import Token, split

_SUFFIX: Final = "(0)"
_SPECIAL: Final = frozenset({"BOOLEAN", "DATE", "DATETIME", "TIMESTAMP"})
_TABLE_CONSTRAINTS: Final = ("CONSTRAINT", "PRIMARY", "UNIQUE", "CHECK", "FOREIGN")
# The words that end a column's type. SQLite also strips ALWAYS from the end of a type.
_AFTER_TYPE: Final = (
    *("CONSTRAINT", "PRIMARY", "NOT", "NULL", "UNIQUE", "CHECK", "DEFAULT", "COLLATE", "REFERENCES", "DEFERRABLE"),
    *("GENERATED", "ALWAYS", "AS"),
)
# SQLite does so even without a space before GENERATED or ALWAYS.
_MISSPELT: Final = re.compile(f"({'|'.join(_SPECIAL)})(GENERATED)?ALWAYS")


def rewrite(sql: str) -> str:
    """Return a CREATE or ALTER statement with harmless column types. Raises Refused."""
    for column in reversed(list(_columns(split(sql)))):
        if len(column) < 2 or column[0].is_word(*_TABLE_CONSTRAINTS):
            continue
        declared, *rest = column[1:3]
        if _MISSPELT.match("".join(token.text for token in column[1:3] if token.kind == "word")):
            name = sql[column[0].start : column[0].end]
            raise errors.Refused(f"the type of {name} is misspelt: write GENERATED ALWAYS as separate words")
        if not declared.text.isascii() or declared.text.upper() not in _SPECIAL:
            continue
        # Drop the quotes, because SQLite ignores the rest of a type after a quoted word.
        name = f" {declared.text} " if declared.kind == "quoted" else sql[declared.start : declared.end]
        if not rest or rest[0].is_word(*_AFTER_TYPE):
            name = name.rstrip() + _SUFFIX
        sql = sql[: declared.start] + name + sql[declared.end :]
    return sql


def undo(sql: str, tokens: Sequence[Token]) -> str:
    """Return a CREATE statement with the column types that it had before `rewrite`."""
    for column in reversed(list(_columns(tokens))):
        if len(column) > 4 and column[1].is_word(*_SPECIAL) and sql[column[1].end : column[4].end] == _SUFFIX:
            rest = sql[column[4].end :]
            sql = sql[: column[1].end] + (" " if rest[:1].isalpha() else "") + rest
    return sql


def as_declared(stored: str) -> str:
    """Return a column's type as it was before `rewrite`."""
    name = stored.removesuffix(_SUFFIX)
    return name if name.upper() in _SPECIAL else stored


def _columns(tokens: Sequence[Token]) -> Iterator[Sequence[Token]]:
    """Yield the tokens of each column or table constraint that the statement defines."""
    if not any(token.is_word("TABLE") for token in tokens[:3]):
        return
    if tokens[0].is_word("ALTER"):
        for i, token in enumerate(tokens[:-1]):
            if token.is_word("ADD"):
                yield tokens[i + 1 + tokens[i + 1].is_word("COLUMN") :]
        return
    head = list(itertools.takewhile(lambda token: token.depth == 0, tokens))
    if any(token.is_word("AS") for token in head):
        return  # CREATE TABLE … AS SELECT declares only SQLite's own types.
    body = itertools.takewhile(lambda token: token.depth > 0, tokens[len(head) + 1 :])
    for is_comma, column in itertools.groupby(body, lambda t: (t.kind, t.text, t.depth) == ("other", ",", 1)):
        if not is_comma:
            yield list(column)
