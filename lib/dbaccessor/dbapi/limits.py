"""The limits of one connection, for `getlimit` and `setlimit`."""

from __future__ import annotations

import sqlite3
from typing import Final

from dbaccessor.dbapi import exceptions
from dbaccessor.sql import parameters, tokens

_HIGHEST: Final = {
    sqlite3.SQLITE_LIMIT_LENGTH: 64 << 20,
    sqlite3.SQLITE_LIMIT_SQL_LENGTH: tokens.MAX_SQL_BYTES,
    sqlite3.SQLITE_LIMIT_COLUMN: 2000,
    sqlite3.SQLITE_LIMIT_EXPR_DEPTH: 1000,
    sqlite3.SQLITE_LIMIT_COMPOUND_SELECT: 500,
    sqlite3.SQLITE_LIMIT_VDBE_OP: 250_000_000,
    sqlite3.SQLITE_LIMIT_FUNCTION_ARG: 127,
    sqlite3.SQLITE_LIMIT_ATTACHED: 0,
    sqlite3.SQLITE_LIMIT_LIKE_PATTERN_LENGTH: 50_000,
    sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER: parameters.MAX_PARAMETERS,
    sqlite3.SQLITE_LIMIT_TRIGGER_DEPTH: 1000,
    sqlite3.SQLITE_LIMIT_WORKER_THREADS: 0,
}


class Limits:
    """A connection's limits. A program can lower only the statement length and the parameter count."""

    def __init__(self) -> None:
        self.values = dict(_HIGHEST)

    def get(self, category: int) -> int:
        if category not in _HIGHEST:
            raise exceptions.ProgrammingError("'category' is out of bounds")
        return self.values[category]

    def set(self, category: int, limit: int) -> int:
        """Set a limit, and return its previous value."""
        old_limit = self.get(category)
        new_limit = min(limit, _HIGHEST[category])
        if limit >= 0 and new_limit != old_limit:
            if category not in (sqlite3.SQLITE_LIMIT_SQL_LENGTH, sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER):
                raise exceptions.NotSupportedError(f"this limit cannot be changed: {exceptions.REMOTE}")
            self.values[category] = new_limit
        return old_limit

    def check_length(self, sql: str) -> None:
        if not isinstance(sql, str):
            raise TypeError(f"the statement must be str, not {type(sql).__name__}")
        limit = self.values[sqlite3.SQLITE_LIMIT_SQL_LENGTH]
        if limit < tokens.MAX_SQL_BYTES and len(sql.encode(errors="replace")) > limit:
            raise exceptions.DataError("query string is too large")
