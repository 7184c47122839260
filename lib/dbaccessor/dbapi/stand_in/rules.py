"""The transaction rules for `like_sqlite3`, where `isolation_level` and `autocommit` behave as in sqlite3."""

from __future__ import annotations

import logging
from collections.abc import Callable

from dbaccessor import errors
from dbaccessor.client.sync import session as sync_session
from dbaccessor.client.transaction_state import Policy
from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.preparation import Prepared
from dbaccessor.dbapi.rules import CHANGES_ROWS, LEGACY_TRANSACTION_CONTROL, Many, Rules
from dbaccessor.dbapi.transactions import Session
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements
from dbaccessor.sql.statements import Kind, Statement

log = logging.getLogger(__name__)


class Sqlite3Rules(Rules):
    """Only changing rows, or BEGIN, begins a transaction. A plain BEGIN takes no lock until the first write."""

    policy = Policy(defers=True, keeps_refused_commit=True, ends_at_or_rollback=True, fails_fast=True)
    # With `autocommit=False`, each transaction is followed by a new one. If an exception skipped that, later writes
    # would be committed one by one, so this flag is set in advance.
    _must_begin = False

    def __init__(self, session: Session) -> None:
        assert isinstance(session, sync_session.Session)  # A job's session has no snapshots.
        session.policy = self.policy
        super().__init__(session)

    def run_call[T](self, sql: str, run: Callable[[], T], prepare: Callable[[str], Prepared | Result] | None) -> T:
        """Call `run` in the transaction that sqlite3 would begin for `sql`, or in none if there is no `prepare`.

        sqlite3 begins it before it binds any value, but only for SQL that compiles.
        """
        try:
            self.begin_if_due()
            if prepare is None or not self._begins_transaction(sql) or isinstance(prepared := prepare(sql), Result):
                return run()
            statement, _ = prepared
            return self._run_in_new_transaction(statement, run)
        finally:
            self.transactions.expect_write(False)

    def begin_for(self, statement: Statement, *, in_script: bool = False) -> None:
        if statement.kind is Kind.CONTROL:
            if statement.verb != "BEGIN":
                self._require_transaction(statement.verb)
        elif self.serializable:
            if not (self.session.transaction.is_open or in_script or self.commits_each_write):
                self._begin("BEGIN")
            self.transactions.lock_at_next_statement()
        self.transactions.expect_write(statement.kind is Kind.WRITE)

    def on_commit_or_rollback(self, verb: str) -> None:
        if self.autocommit == LEGACY_TRANSACTION_CONTROL:
            self.end_transaction(verb)
        elif not self.autocommit:
            self._end_and_begin(verb)

    def plan_many(self) -> Many:
        return Many.WITH_TRANSACTION if self.session.transaction.is_open else Many.ONE_BY_ONE

    def level_asks_for_commit(self) -> bool:
        return self.level is None

    def set_autocommit(self, mode: int) -> None:
        super().set_autocommit(mode)
        self._must_begin = self.autocommit is False

    def begin_if_due(self) -> None:
        if self._must_begin and not self.session.transaction.is_open:
            self.trace.show("BEGIN")
            # Otherwise a query could make the next commit report success.
            self.transactions.begin(keeps_commit_error=True)
        self._must_begin = False

    def before_script(self) -> None:
        if self.autocommit == LEGACY_TRANSACTION_CONTROL:
            super().before_script()

    def vacuum(self, statement: Statement) -> None:
        try:
            super().vacuum(statement)
        except errors.Refused as error:
            if error.code != errors.AUTH:
                raise
            # A program that vacuums when it starts could otherwise never be the first to be upgraded.
            log.warning("VACUUM was skipped: %s", error)

    def abandon(self) -> None:
        self._must_begin |= self.autocommit is False and self.session.transaction.is_open
        super().abandon()
        self.begin_if_due()

    def _begin_with_lock(self) -> None:
        self.transactions.check_writable()
        if self.session.transaction.is_open:  # SQLite takes the lock before it rejects the second BEGIN.
            self.transactions.expect_write(True)
            self.transactions.query("SELECT 1")
        super()._begin_with_lock()

    def _begin(self, sql: str) -> None:
        self.trace.show(sql)
        self.control("BEGIN", sql)

    def _end_and_begin(self, verb: str) -> None:
        if verb == "COMMIT":
            self.transactions.check_last_commit()
        if not self._must_begin:
            self._require_transaction(verb)
        self._must_begin = True
        try:
            self.end_transaction(verb)
        finally:
            self._must_begin = not self.session.transaction.is_open
        self.begin_if_due()

    def _begins_transaction(self, sql: str) -> bool:
        is_implicit = self.autocommit == LEGACY_TRANSACTION_CONTROL and self.level is not None
        return is_implicit and not self.session.transaction.is_open and CHANGES_ROWS.match(sql) is not None

    def _run_in_new_transaction[T](self, statement: Statement, run: Callable[[], T]) -> T:
        self._begin(f"BEGIN {self.level}")
        try:
            return run()
        except (errors.Refused, exceptions.OperationalError) as error:  # The second is from a row of `executemany`.
            code = error.code if isinstance(error, errors.Refused) else error.sqlite_errorcode
            if code == errors.ERROR and not self._compiles(statement):
                self.transactions.roll_back()
            raise

    def _compiles(self, statement: Statement) -> bool:
        try:
            self.transactions.run(statements.read(f"EXPLAIN {statement.sql}"), (None,) * len(statement.parameters))
        except errors.DbAccessorError as error:
            return error.code != errors.ERROR
        return True

    def _require_transaction(self, verb: str) -> None:
        if not self.session.transaction.is_open and not self.transactions.has_failed_commit:
            action = "rollback" if verb == "ROLLBACK" else "commit"
            raise errors.Refused(f"cannot {action} - no transaction is active", code=errors.ERROR)
