"""The transaction rules of a connection, which decide when a transaction begins and ends.

There are two rule sets, `own_rules` and `stand_in.rules`, and a connection gets one of them when it opens. The rules
only make decisions, which `transactions.Transactions` carries out.
"""

from __future__ import annotations

import enum
import re
import sqlite3
from types import EllipsisType
from typing import ClassVar, Final

from dbaccessor.client.transaction_state import Policy
from dbaccessor.dbapi.trace import Trace
from dbaccessor.dbapi.transactions import Session, Transactions
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Statement

LEGACY_TRANSACTION_CONTROL: Final = sqlite3.LEGACY_TRANSACTION_CONTROL
# sqlite3 begins a transaction and counts rows only if the first word is one of these, and so not for `WITH … INSERT`.
CHANGES_ROWS: Final = re.compile(r"(?:\s|--[^\n]*|/\*.*?\*/)*+(?:INSERT|UPDATE|DELETE|REPLACE)", re.I | re.DOTALL)
_LEVELS: Final = ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE")


class Many(enum.Enum):
    """How the rows of one `executemany` are committed."""

    WITH_TRANSACTION = enum.auto()  # The program commits them, with the transaction that is open or that they begin.
    TOGETHER = enum.auto()
    ONE_BY_ONE = enum.auto()


class Rules:
    """The base class of both rule sets. Not thread-safe. The methods raise the errors of `dbaccessor.errors`."""

    policy: ClassVar[Policy]

    def __init__(self, session: Session) -> None:
        self.session = session
        self.transactions = Transactions(session, self.policy)
        self.trace = Trace()
        self.serializable = False
        self.autocommit: int = LEGACY_TRANSACTION_CONTROL
        self.level: str | EllipsisType | None = ...
        """The `isolation_level`, or an ellipsis if the program has not set one."""

    # Each rule set implements these.

    def begin_for(self, statement: Statement, *, in_script: bool = False) -> None:
        """Begin a transaction if this statement needs one. Its values are bound, and it runs next."""
        raise NotImplementedError

    def on_commit_or_rollback(self, verb: str) -> None:
        """Handle the program's `commit()` or `rollback()` call. `verb` is COMMIT or ROLLBACK."""
        raise NotImplementedError

    def plan_many(self) -> Many:
        raise NotImplementedError

    def level_asks_for_commit(self) -> bool:
        """Return whether the `isolation_level` that the program has just set commits an open transaction."""
        raise NotImplementedError

    # A rule set may extend these.

    def set_autocommit(self, mode: int) -> None:
        if mode not in (True, False, LEGACY_TRANSACTION_CONTROL):
            raise ValueError("autocommit must be True, False, or sqlite3.LEGACY_TRANSACTION_CONTROL")
        self.autocommit = mode if mode == LEGACY_TRANSACTION_CONTROL else bool(mode)

    def begin_if_due(self) -> None:
        """Begin a transaction if one must always be open."""

    def after_statement(self) -> None:
        """Called after the statement that was passed to `begin_for` has succeeded."""

    def before_script(self) -> None:
        if self.session.transaction.is_open:
            self.end_transaction("COMMIT")

    def before_rollback(self) -> None:
        """Called just before `rollback()`, `close()` or the garbage collector rolls back."""

    def control(self, verb: str, sql: str) -> None:
        """Run BEGIN, COMMIT, END or ROLLBACK."""
        if verb == "ROLLBACK":
            self.transactions.roll_back()
        elif verb != "BEGIN":
            self.transactions.commit()
        elif _asks_for_lock(sql):
            self._begin_with_lock()
        else:
            self.transactions.begin(concurrent=True if without_concurrent(sql) != sql else None)

    def set_foreign_keys(self, is_on: bool) -> None:
        if not self.session.transaction.is_open:  # SQLite too ignores the pragma within a transaction.
            self.session.foreign_keys = is_on

    def vacuum(self, statement: Statement) -> None:
        """Run VACUUM, which never begins a transaction."""
        self.trace.show(statement.sql)
        self.transactions.vacuum(statement)

    def abandon(self) -> None:
        """Roll back without a request."""
        self.transactions.abandon()

    def _begin_with_lock(self) -> None:
        self.transactions.begin_with_lock()

    # These are the same for both rule sets.

    @property
    def commits_each_write(self) -> bool:
        return self.level is None if self.autocommit == LEGACY_TRANSACTION_CONTROL else bool(self.autocommit)

    def set_level(self, level: str | None) -> None:
        if level is not None and not isinstance(level, str):
            raise TypeError("isolation_level must be str or None")
        if level is not None and str.upper(level) not in _LEVELS:
            raise ValueError("isolation_level string must be '', 'DEFERRED', 'IMMEDIATE', or 'EXCLUSIVE'")
        self.level = level and str.upper(level)

    def end_transaction(self, verb: str) -> None:
        """Commit or roll back, in any mode."""
        if self.session.transaction.is_open:
            self.trace.show(verb)
        if verb == "ROLLBACK":
            self.before_rollback()
            self.transactions.roll_back()
        else:
            self.transactions.commit()


def _asks_for_lock(begin_sql: str) -> bool:
    return any(token.is_word("IMMEDIATE", "EXCLUSIVE") for token in tokens.split(begin_sql))


def without_concurrent(sql: str) -> str:
    """Replace BEGIN CONCURRENT, which SQLite's parser does not know, with BEGIN DEFERRED."""
    match tokens.split(sql):
        case [first, second, *_] if first.is_word("BEGIN") and second.is_word("CONCURRENT"):
            return f"{sql[: second.start]}DEFERRED{sql[second.end :]}"
    return sql
