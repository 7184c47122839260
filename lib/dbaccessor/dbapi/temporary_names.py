"""Protects a permanent table from statements that were meant for a temporary table of the same name.

In SQLite, the temporary table hides the permanent one until the connection closes. Here it ends with its transaction.
A later `DROP TABLE` or `DELETE`, with which the program tidies up its copy, would then hit the original.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.sql import tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement

LIFETIME: Final = "a temporary table, view or trigger lasts only until its transaction ends"
_IN_BOTH: Final = (
    "SELECT t.name FROM temp.sqlite_schema AS t JOIN main.sqlite_schema AS m ON t.name = m.name COLLATE NOCASE"
    " WHERE t.type IN ('table', 'view') AND m.type IN ('table', 'view')"
)


class TemporaryNames:
    """The names that a temporary table or view of one connection hides, or has hidden."""

    def __init__(self) -> None:
        self._has_temporary = False
        self._hidden: set[str] = set()  # In the open transaction.
        self._committed: set[str] = set()  # Those that would outlast a rollback in sqlite3.
        self._expired: set[str] = set()  # SQLite would still hide these.

    def check(self, statement: Statement) -> None:
        """Raise NotSupportedError if the statement would change a table that SQLite would still hide."""
        if self._expired and statement.kind is Kind.WRITE:
            schema, name = tokens.target(statement.sql, statement.verb)
            if not schema and name.upper() in self._expired - self._hidden:
                raise NotSupportedError(
                    f"{LIFETIME}, so {name} now means the permanent one: to change that, write main.{name}"
                )

    def note(self, statement: Statement, query: Callable[[str], Rows]) -> None:
        """Call this after each statement that has succeeded."""
        self._has_temporary |= statement.verb == "CREATE" and statement.temporary
        if self._expired and statement.verb == "DROP":
            schema, name = tokens.target(statement.sql, statement.verb)
            if schema.upper() == "TEMP":
                self._expired.discard(name.upper())
        if self._has_temporary and statement.verb in ("CREATE", "ALTER", "DROP", "ROLLBACK"):
            self._hidden = {name.upper() for (name,) in query(_IN_BOTH)}

    def commit(self) -> None:
        """Call this wherever sqlite3 would commit. It does so after DDL that has begun a transaction here."""
        self._committed = self._hidden

    def end_transaction(self) -> None:
        self._expired |= self._committed
        self._has_temporary = False
        self._hidden = set()
        self._committed = set()
