"""Presents the schema with the column types that the program declared."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi import hidden_tables
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import column_types, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token

_MENTION: Final = re.compile("sqlite_(master|schema|stat1)|table_(list|x?info)", re.IGNORECASE)
_WITH_TYPES: Final = ("SQLITE_MASTER", "SQLITE_SCHEMA", "PRAGMA_TABLE_INFO", "PRAGMA_TABLE_XINFO")


def shows_types(sql: str) -> bool:
    """Return whether the statement reads column types from the schema. A program's table may have a similar name."""
    sql_tokens = tokens.split(sql) if _MENTION.search(sql) else []
    if sql_tokens and sql_tokens[0].is_word("PRAGMA"):
        return True
    return any(
        token.text.upper() in _WITH_TYPES and hidden_tables.is_source(sql_tokens, _name_start(sql_tokens, at))
        for at, token in enumerate(sql_tokens)
    )


def with_declared_types(result: Result) -> Result:
    """Undo `column_types.rewrite` in the result of a query about the schema."""
    rows = tuple(tuple(map(_as_declared, row)) for row in result.returned.rows)
    return dataclasses.replace(result, returned=Rows(result.returned.columns, rows))


def _as_declared(value: object) -> object:
    if not isinstance(value, str) or "(0)" not in value:
        return value
    if not value.startswith("CREATE TABLE "):
        return column_types.as_declared(value)
    try:
        return column_types.undo(value, tokens.split(value))
    except errors.Refused:  # The query has truncated the definition, or concatenated several.
        return value


def _name_start(sql_tokens: Sequence[Token], at: int) -> int:
    """Return the index at which this name begins, including any schema prefix."""
    return at - 2 if at >= 2 and sql_tokens[at - 1].text == "." else at
