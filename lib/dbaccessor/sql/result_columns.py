"""Finds out what only the schema knows about a result's columns: their names, their number and their declared types."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

from dbaccessor.sql.tokens import Token

# Takes a statement, and returns its column names with NUL between them. Returns NULL if the statement has an error.
FUNCTION: Final = "ha_controller_columns"
# With a second argument, the function returns the columns' declared types. This query must open no table, so that it
# uses the connection's cached schema. The previous statement has run with that one, whatever has changed since.
TYPES_QUERY: Final = f"SELECT {FUNCTION}(?, 1)"
# A rowid gets the name of the table's INTEGER PRIMARY KEY.
_ROWID_NAMES: Final = ("ROWID", "_ROWID_", "OID")


def depend_on_schema(tokens: Sequence[Token]) -> bool:
    """Return whether a change of the schema may change the names or the number of this query's columns."""
    return any(_is_wildcard(*pair) or pair[1].text.upper() in _ROWID_NAMES for pair in itertools.pairwise(tokens))


def decode(described: bytes | None) -> tuple[str, ...]:
    """Return the names or types in a value of FUNCTION. A statement with an error has none."""
    return () if described is None else tuple(described.decode(errors="replace").split("\0"))


def _is_wildcard(before: Token, token: Token) -> bool:
    begins_column = before.is_word("SELECT", "DISTINCT", "ALL") or before.text in (",", ".")
    return (token.kind, token.text, token.depth) == ("other", "*", 0) and begins_column
