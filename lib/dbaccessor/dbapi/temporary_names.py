"""Protects a permanent table from statements that were meant for a temporary table of the same name.

In SQLite, the temporary table hides the permanent one until the connection closes. Here it ends with its transaction.
A later `DROP TABLE` or `DELETE`, with which the program tidies up its copy, would then hit the original.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.client.transaction_state import TransactionState
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Kind, Statement

LIFETIME: Final = "a temporary table, view or trigger lasts only until its transaction ends"
HIDDEN_QUERY: Final = (
    "SELECT t.name FROM temp.sqlite_schema AS t JOIN main.sqlite_schema AS m ON t.name = m.name COLLATE NOCASE"
    " WHERE t.type IN ('table', 'view') AND m.type IN ('table', 'view')"
)


class TemporaryNames:
    """The names that a temporary table or view of one connection has hidden in its earlier transactions."""

    def __init__(self) -> None:
        self._expired: set[str] = set()  # SQLite would still hide these.

    def check(self, statement: Statement, transaction: TransactionState) -> None:
        """Raise NotSupportedError if the statement would change a table that SQLite would still hide."""
        if self._expired and statement.kind is Kind.WRITE:
            schema, name = tokens.target(statement.sql, statement.verb)
            is_hidden_again = transaction.is_open and name.upper() in transaction.hidden_names
            if not schema and name.upper() in self._expired and not is_hidden_again:
                raise NotSupportedError(
                    f"{LIFETIME}, so {name} now means the permanent one: to change that, write main.{name}"
                )

    def note(self, statement: Statement, transaction: TransactionState) -> bool:
        """Note a statement that has succeeded. Return whether it may have changed the result of HIDDEN_QUERY."""
        transaction.has_temporary |= statement.verb == "CREATE" and statement.temporary
        if self._expired and statement.verb == "DROP":
            schema, name = tokens.target(statement.sql, statement.verb)
            if schema.upper() == "TEMP":
                self._expired.discard(name.upper())
        may_change_schema = statement.verb in ("CREATE", "ALTER", "DROP", "ROLLBACK")
        return transaction.is_open and transaction.has_temporary and may_change_schema

    def end_transaction(self, transaction: TransactionState) -> None:
        self._expired |= transaction.committed_names
