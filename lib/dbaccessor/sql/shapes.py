"""Reduces a write to its shape, the statement without its literals, so that a script's similar writes are checked once.

Checking a statement takes far longer than running it, and a dump has thousands that differ only in their values.
"""

from __future__ import annotations

import functools
import re
from typing import Final

from dbaccessor.sql import parameters, tokens

_MAX_CHARACTERS: Final = 20_000
_MIN_ROWS_CHARACTERS: Final = 200  # A shorter shape is not searched for repeated rows.
# Matches literals in text whose strings have been emptied.
_LITERAL: Final = re.compile(
    r"(?<=[\s(,=])(?:-?[0-9][0-9.]*+(?:[eE][-+]?[0-9]++)?|NULL|null|[xX]''|'{4,}+)(?![\w$])", re.ASCII
)
_REPEATED_ROW: Final = re.compile(r"(\([',\s]*+\))(?:\s*+,\s*+\1)+")
# Without comments and apostrophes in names, each apostrophe in the statement begins or ends a string.
_SHAPE: Final = re.compile(
    r"""(?:INSERT|REPLACE|UPDATE|DELETE)\b
        (?:[\w\s(),.=<>!+*%|]++ | '' | -(?!-) | "[^"']*+" | `[^`']*+` | \[[^\]']*+\])*""",
    re.VERBOSE | re.IGNORECASE,
)
# A string matters if it may be a full-text query, or the name of a table or function.
_HIDES_TOO_MUCH: Final = re.compile(
    r"""\b(?:MATCH|SELECT)\b | \A(?!DELETE).*\bFROM\b | ''\s*+[(.]
        | (?:\.|\b(?:INTO|FROM|IN|UPDATE(?:\s++OR\s++\w++)?))\s*+''  """,
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)


def of(sql: str) -> str | None:
    """Return the statement with '' for its literals, and with at most two rows of a long VALUES clause.

    `dbaccessor.sql.statements` gives the shape the same description as the statement. Return None if that is not
    certain, or if the statement is not a write.
    """
    parts = sql.split("'") if len(sql) <= tokens.MAX_SQL_BYTES else []
    if len(parts) % 2 == 0 or parameters.text_problem(sql) or len(sql.encode()) > tokens.MAX_SQL_BYTES:
        return None
    lower_case = sql.lower()
    if "pragma_" in lower_case or "sqlite_" in lower_case:  # A string can be the name of a table.
        return None
    shape = _LITERAL.sub("''", "''".join(parts[::2]))
    if len(shape) > _MIN_ROWS_CHARACTERS:
        shape = _REPEATED_ROW.sub(r"\1,\1", shape)
    return shape if len(shape) <= _MAX_CHARACTERS and _is_reliable(shape) else None


@functools.lru_cache(64)
def _is_reliable(shape: str) -> bool:
    return _SHAPE.fullmatch(shape) is not None and _HIDES_TOO_MUCH.search(shape) is None
