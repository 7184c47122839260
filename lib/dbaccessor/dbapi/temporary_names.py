"""Rejects statements that would silently behave differently because a temporary object has ended.

In SQLite, a temporary object lasts until the connection closes, but here it lasts only until its transaction ends.
A later statement that is meant for a temporary table would then use a permanent one of the same name, and a later write
would skip a temporary trigger.
"""

from __future__ import annotations

import re
from typing import Final

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.tokens import Token

LIFETIME: Final = "a temporary table, view or trigger lasts only until its transaction ends"
HIDDEN_QUERY: Final = (
    "SELECT iif(t.type = 'trigger', 'trigger', 'table'), t.name FROM temp.sqlite_schema AS t"
    " JOIN main.sqlite_schema AS m ON t.tbl_name = m.name COLLATE NOCASE"
    " WHERE t.type <> 'index' AND m.type IN ('table', 'view')"
)
_DROP_TRIGGER: Final = re.compile(r"DROP TRIGGER( IF EXISTS)?( TEMP \.)?")

# Each is a row of HIDDEN_QUERY, with the name in upper case.
Names = frozenset[tuple[str, str]]


class TemporaryNames:
    """The temporary objects of one connection's earlier transactions that affected permanent tables or views."""

    def __init__(self) -> None:
        self._expired: Names = frozenset()  # SQLite would still have these.

    def check(self, statement: Statement, present: Names) -> None:
        """Raise NotSupportedError if the statement might use an object that SQLite would still have."""
        if not self._expired or statement.kind not in (Kind.READ, Kind.WRITE):
            return
        for kind, name in sorted(self._expired - present):
            shown = name.lower()
            if kind == "table" and _mentions(statement, name):
                raise NotSupportedError(
                    f"{LIFETIME}, so {shown} now refers to the permanent one: to use it, write main.{shown}"
                )
            if kind == "trigger" and statement.counts_rows:
                raise NotSupportedError(
                    f"{LIFETIME}, so this write would skip {shown}: create the trigger in each transaction, or"
                    f" execute DROP TRIGGER {shown}"
                )

    def redirect_drop(self, statement: Statement) -> Statement:
        """Make the DROP of an expired trigger succeed, and spare a permanent one of the same name, as SQLite would."""
        if not self._expired or statement.verb != "DROP":
            return statement
        *head, name = tokens.split(statement.sql)
        is_trigger = _DROP_TRIGGER.fullmatch(" ".join(token.text.upper() for token in head))
        if not is_trigger or ("trigger", name.text.upper()) not in self._expired:
            return statement
        return statements.read(f"DROP TRIGGER IF EXISTS temp.{statement.sql[name.start : name.end]}")

    def note_drop(self, statement: Statement) -> Names:
        """Record a successful DROP, and return the names that it has freed."""
        sql_tokens = tokens.split(statement.sql)
        if sql_tokens[-2].text != "." or sql_tokens[-3].text.upper() != "TEMP":
            return frozenset()
        kind = {"TRIGGER": "trigger", "TABLE": "table", "VIEW": "table"}.get(sql_tokens[1].text, "")
        freed = self._expired & {(kind, sql_tokens[-1].text.upper())}
        self._expired -= freed
        return freed

    def expire(self, names: Names) -> None:
        """Record objects that were present when a transaction committed, or whose DROP was rolled back."""
        self._expired |= names


def _mentions(statement: Statement, name: str) -> bool:
    """Return whether the statement may refer to this table without naming its schema."""
    schema, target = tokens.target(statement.sql, statement.verb)
    if not schema and target.upper() == name:
        return True
    sql_tokens = tokens.split(statement.sql)
    return any(
        token.text.upper() == name and _may_precede_table(before) and after.text != "."
        for before, token, after in zip(sql_tokens, sql_tokens[1:], [*sql_tokens[2:], sql_tokens[0]], strict=False)
    )


def _may_precede_table(token: Token) -> bool:
    return token.is_word("FROM", "JOIN", "IN", "ON") or rewriting.is_sign(token, ",(")
