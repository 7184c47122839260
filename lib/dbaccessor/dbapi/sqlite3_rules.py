"""When sqlite3 begins and ends a transaction. `stand_in.Connection` gets these rules from here."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from typing import TypeVar

from dbaccessor import errors
from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.connection import CHANGES_ROWS, LEGACY_TRANSACTION_CONTROL, Connection, exclusive
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement

_T = TypeVar("_T")


class Sqlite3Rules(Connection):
    """A connection whose `isolation_level` and `autocommit` mean what they mean in sqlite3."""

    like_sqlite3 = True
    # With `autocommit=False`, a new transaction follows each one. An exception must not skip that, because later writes
    # would be committed one by one. So it is noted first.
    _must_begin = False

    def commit(self) -> None:
        """End the transaction. If a deferred foreign key is violated, it stays open."""
        self._finish("COMMIT")

    def rollback(self) -> None:
        self._finish("ROLLBACK")

    @exclusive
    def _finish(self, verb: str) -> None:
        if self._autocommit is False:
            if verb == "COMMIT":
                self._transactions.check_last_commit()
            if not self._must_begin:
                self._require_transaction(verb)
            self._must_begin = True
            try:
                self._end(verb)
            finally:
                self._must_begin = not self.in_transaction
            self._begin_next()
        elif self._autocommit is not True:
            self._end(verb)

    def _begin_next(self) -> None:
        if self._must_begin and not self.in_transaction:
            failed = self._session.transaction.commit_error
            self._begin("BEGIN")
            self._session.transaction.commit_error = failed  # A query must not make the next commit report success.
        self._must_begin = False

    def _begin(self, sql: str) -> None:
        self._trace(sql)
        self._transactions.control("BEGIN", sql)

    def _abandon(self) -> None:
        self._must_begin |= self._autocommit is False and self.in_transaction
        super()._abandon()
        if not self.is_inherited:
            with self._lock:
                if not self._transactions.is_waiting:
                    self._begin_next()

    def _apply_autocommit(self) -> None:
        self._must_begin = self._autocommit is False
        if self._autocommit is True and self.in_transaction:
            self._end("COMMIT")
        self._begin_next()

    def _apply_isolation_level(self) -> None:
        if self._level is None and self.in_transaction:
            self.commit()

    def _commit_before_script(self) -> None:
        if self._autocommit == LEGACY_TRANSACTION_CONTROL:
            super()._commit_before_script()

    @exclusive
    def _run(self, sql: str, parameters: Parameters, *, in_script: bool = False) -> tuple[Result, bool]:
        run = functools.partial(super()._run, sql, parameters, in_script=in_script)
        try:
            self._begin_next()
            return run() if in_script else self._after_begin(sql, run)
        finally:
            self._session.transaction.wants_lock = False

    @exclusive
    def _run_many(self, sql: str, many: Iterable[Parameters]) -> int:
        try:
            self._begin_next()
            return self._after_begin(sql, functools.partial(super()._run_many, sql, many))
        finally:
            self._session.transaction.wants_lock = False

    def _begins_transaction(self, sql: object) -> bool:
        is_implicit = self._autocommit == LEGACY_TRANSACTION_CONTROL and self._level is not None
        return is_implicit and isinstance(sql, str) and CHANGES_ROWS.match(sql) is not None

    def _after_begin(self, sql: str, run: Callable[[], _T]) -> _T:
        """Call `run` in the transaction that sqlite3 would begin. It begins none for SQL that does not compile."""
        if self.in_transaction or not self._begins_transaction(sql):
            return run()
        self._check_length(sql)
        if isinstance(prepared := self._prepare(sql), Result):
            return run()
        statement, _ = prepared
        self._begin(f"BEGIN {self.isolation_level}")
        try:
            return run()
        except exceptions.OperationalError as error:
            if error.sqlite_errorcode == errors.ERROR and not self._compiles(statement):
                self._transactions.roll_back()
            raise

    def _compiles(self, statement: Statement) -> bool:
        try:
            self._transactions.run(statements.read(f"EXPLAIN {statement.sql}"), (None,) * len(statement.parameters))
        except errors.DbAccessorError as error:
            return error.code != errors.ERROR
        return True

    def _begin_for(self, statement: Statement, *, in_script: bool = False) -> None:
        if statement.kind is Kind.CONTROL:
            if statement.verb != "BEGIN":
                self._require_transaction(statement.verb)
        elif self.serializable and (self.in_transaction or not (in_script or self.commits_each_write)):
            self._lock_at_next_statement()
        self._session.transaction.wants_lock = statement.kind is Kind.WRITE

    def _require_transaction(self, verb: str) -> None:
        if not self.in_transaction and self._session.transaction.commit_error is None:
            action = "rollback" if verb == "ROLLBACK" else "commit"
            raise errors.Refused(f"cannot {action} - no transaction is active", code=errors.ERROR)
