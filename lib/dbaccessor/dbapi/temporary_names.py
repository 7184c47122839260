"""Protects a permanent table from statements that were meant for a temporary table of the same name.

In SQLite, the temporary table hides the permanent one until the connection closes, but here it lasts only until the end
of its transaction. A later `DROP TABLE` or `DELETE` that is meant to clean up the copy would then hit the original.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Statement

LIFETIME: Final = "a temporary table, view or trigger lasts only until its transaction ends"
HIDDEN_QUERY: Final = (
    "SELECT t.name FROM temp.sqlite_schema AS t JOIN main.sqlite_schema AS m ON t.name = m.name COLLATE NOCASE"
    " WHERE t.type IN ('table', 'view') AND m.type IN ('table', 'view')"
)


class TemporaryNames:
    """The names that a temporary table or view of one connection has hidden in its earlier transactions."""

    def __init__(self) -> None:
        self._expired: set[str] = set()  # SQLite would still hide these.

    def check(self, statement: Statement, hidden_now: frozenset[str]) -> None:
        """Raise NotSupportedError if this write would change a table that SQLite would still hide."""
        if self._expired:
            schema, name = tokens.target(statement.sql, statement.verb)
            if not schema and name.upper() in self._expired and name.upper() not in hidden_now:
                raise NotSupportedError(
                    f"{LIFETIME}, so {name} now refers to the permanent one: to modify it, write main.{name}"
                )

    def note_drop(self, statement: Statement) -> None:
        """Record a successful DROP."""
        schema, name = tokens.target(statement.sql, statement.verb)
        if schema.upper() == "TEMP":
            self._expired.discard(name.upper())

    def expire(self, names: frozenset[str]) -> None:
        """Record the names that were hidden when a transaction committed."""
        self._expired |= names
