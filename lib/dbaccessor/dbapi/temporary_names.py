"""Rejects statements that would silently behave differently because a temporary object has ended.

In SQLite, a temporary object lasts until the connection closes, but here it lasts only until its transaction ends.
A later statement that is meant for a temporary table would then use a permanent one of the same name, or a new one that
lacks its rows. A later write would skip a temporary trigger.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.tokens import Token

LIFETIME: Final = "a temporary table, view or trigger lasts only until its transaction ends"
# Lists what a commit would lose: each "table" or view that hides a permanent one, each "trigger" on a permanent table,
# and the "rows" of each temporary table.
QUERY: Final = (
    "SELECT iif(t.type = 'trigger', 'trigger', 'table'), t.name FROM temp.sqlite_schema AS t"
    " JOIN main.sqlite_schema AS m ON t.tbl_name = m.name COLLATE NOCASE"
    " WHERE t.type <> 'index' AND m.type IN ('table', 'view')"
    " UNION ALL SELECT 'rows', name FROM temp.sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'"
)
_REMOVAL: Final = re.compile(r"(?:DROP (TRIGGER|TABLE|VIEW)(?: IF EXISTS)?|DELETE (FROM))(?: TEMP \.)?")
_REMOVED_KINDS: Final = {"TRIGGER": ("trigger",), "TABLE": ("table", "rows"), "VIEW": ("table",), "FROM": ("rows",)}

# Each is a row of QUERY, after `fold`.
Names = frozenset[tuple[str, str]]


class TemporaryNames:
    """The temporary objects of one connection's earlier transactions, if later statements could miss them."""

    def __init__(self) -> None:
        self._expired: Names = frozenset()  # SQLite would still have these.

    @property
    def has_expired(self) -> bool:
        return bool(self._expired)

    def check(self, statement: Statement, present: Names) -> None:
        """Raise NotSupportedError if the statement might use an object that SQLite would still have."""
        if not self._expired or statement.kind not in (Kind.READ, Kind.WRITE):
            return
        for kind, name in sorted(self._expired):
            is_present = (kind, name) in present
            if kind == "table" and not is_present and _mentions(statement, name):
                raise NotSupportedError(
                    f"{LIFETIME}, so {name} now refers to the permanent one: to use it, write main.{name}"
                )
            if kind == "trigger" and not is_present and statement.counts_rows:
                raise NotSupportedError(
                    f"{LIFETIME}, so this write would skip {name}: create the trigger in each transaction, or"
                    f" execute DROP TRIGGER {name}"
                )
            if kind == "rows" and is_present and _may_use_rows(statement, name):
                raise NotSupportedError(
                    f"{LIFETIME}, so {name} has lost the rows of an earlier transaction: keep them in a permanent"
                    f" table, or execute DELETE FROM {name} if you don't need them"
                )

    def redirect_drop(self, statement: Statement) -> Statement:
        """Make the DROP of an expired object succeed, and spare a permanent one of the same name, as SQLite would."""
        if not self._expired or statement.verb != "DROP" or not self._expired & _removed_by(statement):
            return statement
        _, kind, *_, name = tokens.split(statement.sql)
        return statements.read(f"DROP {kind.text} IF EXISTS temp.{statement.sql[name.start : name.end]}")

    def note_removal(self, statement: Statement) -> Names:
        """Record a successful DROP or DELETE, and return the names that it has freed."""
        freed_names = self._expired and self._expired & _removed_by(statement)
        self._expired -= freed_names
        return freed_names

    def expire(self, names: Names) -> None:
        """Record objects that were present when a transaction committed, or whose removal was rolled back."""
        self._expired |= names


def fold(name: str) -> str:
    """Return the form in which SQLite compares a name. It ignores only the case of ASCII letters."""
    return name.encode().lower().decode()


def without_empty_tables(names: Names, query: Callable[[str], Rows]) -> Names:
    """Leave out the "rows" of the temporary tables that have none."""

    def is_empty(table: str) -> bool:
        try:
            return not query(f"SELECT 1 FROM temp.{tokens.quoted(table)} LIMIT 1")
        except errors.DbAccessorError:  # If the transaction is lost, its commit reports that.
            return False

    return frozenset((kind, name) for kind, name in names if kind != "rows" or not is_empty(name))


def _removed_by(statement: Statement) -> Names:
    """Return the temporary objects that a DROP, or a DELETE of all rows, would remove."""
    *head, last = tokens.split(statement.sql)
    if (removal := _REMOVAL.fullmatch(" ".join(token.text.upper() for token in head))) is None:
        return frozenset()
    name = last.text if removal[1] == "TRIGGER" else tokens.target(statement.sql, statement.verb)[1]
    return frozenset((kind, fold(name)) for kind in _REMOVED_KINDS[removal[1] or removal[2]])


def _may_use_rows(statement: Statement, table: str) -> bool:
    sql_tokens = tokens.split(statement.sql)
    is_definition = statement.verb == "CREATE" and not any(token.is_word("SELECT", "BEGIN") for token in sql_tokens)
    if is_definition or statement.verb == "PRAGMA" or ("rows", table) in _removed_by(statement):
        return False
    return any(fold(token.text) == table for token in sql_tokens)


def _mentions(statement: Statement, name: str) -> bool:
    """Return whether the statement may refer to this table without naming its schema."""
    schema, target = tokens.target(statement.sql, statement.verb)
    if not schema and fold(target) == name:
        return True
    sql_tokens = tokens.split(statement.sql)
    return any(
        fold(token.text) == name and _may_precede_table(before) and after.text != "."
        for before, token, after in zip(sql_tokens, sql_tokens[1:], [*sql_tokens[2:], sql_tokens[0]], strict=False)
    )


def _may_precede_table(token: Token) -> bool:
    return token.is_word("FROM", "JOIN", "IN", "ON") or rewriting.is_sign(token, ",(")
