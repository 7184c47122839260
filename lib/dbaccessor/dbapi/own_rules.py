"""The transaction rules of `dbaccessor.connect`: by default, the first write of any kind begins a transaction."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import Final

from dbaccessor.client.transaction_state import Policy, TransactionState
from dbaccessor.dbapi.rules import CHANGES_ROWS, LEGACY_TRANSACTION_CONTROL, Many, Rules
from dbaccessor.sql.statements import Kind, Statement

log = logging.getLogger(__name__)

_LOST_WORK: Final = (
    "a transaction ended without commit(), so %s was rolled back, although sqlite3 would have committed it: call"
    " commit(), or connect with like_sqlite3=True"
)


@dataclass
class _UnexpectedTransaction:
    """A transaction that a program written for sqlite3 does not expect, because sqlite3 would not have begun it."""

    transaction: TransactionState
    stored_by_sqlite3: str | None = None
    """Describes the work that sqlite3 would have stored without a commit, for the warning on rollback."""
    has_only_ddl: bool = False
    """Whether it has only DDL and queries, so that sqlite3 would still have no transaction."""
    began_with_savepoint: bool = False


class OwnRules(Rules):
    """The default rules. Where a program written for sqlite3 would lose work, they commit it or log a warning."""

    policy = Policy()
    _unexpected: _UnexpectedTransaction | None = None

    def begin_for(self, statement: Statement, *, in_script: bool = False) -> None:
        if self._unexpected is not None:
            self._track_unexpected(statement)
        if statement.kind is Kind.READ and not self.serializable:
            return
        if self.session.transaction.is_open or in_script or self.commits_each_write or statement.kind is Kind.CONTROL:
            return
        is_legacy = self.autocommit == LEGACY_TRANSACTION_CONTROL
        begins_only_for_rows = is_legacy and self.level is not ...
        if self.serializable or statement.counts_rows or not begins_only_for_rows:
            self.trace.show(f"BEGIN {self.level if isinstance(self.level, str) else ''}")
            self.transactions.begin()
            self.session.transaction.is_implicit = True
            if is_legacy and not self.serializable and not CHANGES_ROWS.match(statement.sql):
                self._unexpected = _describe_unexpected(statement, self.session.transaction)

    def on_commit_or_rollback(self, verb: str) -> None:
        self.end_transaction(verb)

    def plan_many(self) -> Many:
        is_alone = self.commits_each_write and not self.session.transaction.is_open
        return Many.TOGETHER if is_alone else Many.WITH_TRANSACTION

    def level_asks_for_commit(self) -> bool:
        return self.commits_each_write

    def after_statement(self) -> None:
        if self._unexpected is not None and self._has_only_ddl():
            self.transactions.protect_shadowed_tables()

    def before_rollback(self) -> None:
        unexpected = self._unexpected
        if unexpected is not None and unexpected.transaction.is_open and unexpected.stored_by_sqlite3:
            log.warning(_LOST_WORK, unexpected.stored_by_sqlite3)

    def set_foreign_keys(self, is_on: bool) -> None:
        if self._has_only_ddl() and is_on != self.session.foreign_keys:
            # sqlite3 would have committed the DDL and applied the pragma. Ignoring the pragma could leave orphaned
            # rows.
            self.session.foreign_keys = is_on
            self.end_transaction("COMMIT")
        else:
            super().set_foreign_keys(is_on)

    def vacuum(self, statement: Statement) -> None:
        if self._has_only_ddl():  # sqlite3 would have committed it.
            self.end_transaction("COMMIT")
        super().vacuum(statement)

    def _has_only_ddl(self) -> bool:
        unexpected = self._unexpected
        return unexpected is not None and unexpected.transaction.is_open and unexpected.has_only_ddl

    def _track_unexpected(self, statement: Statement) -> None:
        unexpected = self._unexpected
        if unexpected is None or unexpected.transaction is not self.session.transaction:
            self._unexpected = None
            return
        if unexpected.has_only_ddl and statement.verb == "BEGIN":
            # sqlite3 would have committed the DDL. If that commit fails here, a repeated BEGIN fails too.
            self.end_transaction("COMMIT")
        if unexpected.began_with_savepoint and statement.verb == "RELEASE":
            unexpected.stored_by_sqlite3 = "a released savepoint"
        if not unexpected.transaction.is_open or not (_is_ddl(statement) or statement.kind is Kind.READ):
            unexpected.has_only_ddl = False


def _describe_unexpected(first: Statement, transaction: TransactionState) -> _UnexpectedTransaction:
    if _is_ddl(first):
        return _UnexpectedTransaction(transaction, stored_by_sqlite3="its DDL", has_only_ddl=True)
    if first.kind is Kind.SAVEPOINT:
        return _UnexpectedTransaction(transaction, began_with_savepoint=True)
    return _UnexpectedTransaction(transaction, stored_by_sqlite3="a write that begins with WITH")


def _is_ddl(statement: Statement) -> bool:
    return statement.kind is Kind.WRITE and not statement.counts_rows
