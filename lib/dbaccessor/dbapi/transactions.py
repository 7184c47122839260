"""Begins and ends the transactions of one connection, and sends its checked statements to the session."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Final, Protocol, TypeVar, runtime_checkable

from dbaccessor import errors
from dbaccessor.client.local_reads.queries import Definitions
from dbaccessor.client.transaction_state import TransactionState, savepoints_after
from dbaccessor.dbapi import pragmas, temporary_names
from dbaccessor.dbapi.counters import Counters
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

_READONLY: Final = 8
_QUERY_ONLY: Final = "attempt to write a readonly database: PRAGMA query_only is on"
_INTERRUPTED_COMMIT: Final = errors.Indefinite("an exception has interrupted it, so its outcome is unknown")
_CHANGED_BY_DROP: Final = (
    "SELECT DISTINCT s.name FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS f WHERE s.type = 'table'"
    """ AND f."table" = ?1 COLLATE NOCASE AND s.name <> ?1 COLLATE NOCASE"""
    " AND f.on_delete NOT IN ('NO ACTION', 'RESTRICT')"
)

_T = TypeVar("_T")


class Session(Protocol):
    """What a connection runs on. `dbaccessor.client.sync.session.Session` describes the methods."""

    foreign_keys: bool
    lock_seconds: float | None

    @property
    def transaction(self) -> TransactionState: ...
    def begin(self) -> None: ...
    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result: ...
    def commit(self) -> None: ...
    def roll_back(self) -> None: ...
    def abandon(self) -> None: ...
    def spoil(self) -> None: ...


@runtime_checkable
class LocalQueries(Protocol):
    """A session with local reads. `dbaccessor.client.local_reads.session.LocalSession` describes the methods."""

    def run_here(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result | str: ...
    def close_results(self) -> None: ...


class Transactions:
    """Gives one connection SQLite's rules for transactions, savepoints, pragmas and counters. Not thread-safe.

    It keeps only what outlasts a transaction. The rest is in `Session.transaction`. It raises the errors of
    `dbaccessor.errors`.
    """

    is_waiting = False
    """Whether a call of the session has not returned. Its thread may run a signal handler or a finalizer meanwhile."""

    def __init__(self, session: Session, *, like_sqlite3: bool = False) -> None:
        self.settings = pragmas.Settings()
        self.counters = Counters()
        self._session = session
        self._like_sqlite3 = like_sqlite3
        session.transaction.like_sqlite3 = like_sqlite3
        self._temporary_names = temporary_names.TemporaryNames()
        self._last_ended = session.transaction  # The last one that `note_ended` has seen.

    def begin(self, *, locks: bool = False) -> None:
        """Begin a transaction, without a request. With `locks`, even a query takes the write lock in it."""
        self.note_ended()
        self._session.begin()
        self._session.transaction.like_sqlite3 = self._like_sqlite3
        self._session.transaction.is_deferred = self._like_sqlite3 and not locks

    def commit(self) -> None:
        """End the transaction. If that fails, each further commit fails too, until a rollback or new work.

        SQLite keeps a transaction open after a busy COMMIT, so programs call `commit` again. Here it has ended, and a
        commit of nothing would tell them that their rows are stored.
        """
        transaction = self._session.transaction
        if transaction.is_open:
            transaction.commit_error = _INTERRUPTED_COMMIT
            transaction.committed_names = transaction.hidden_names
            try:
                self.wait_for(self._session.commit)
            except errors.DbAccessorError as error:
                # The error itself would keep the connection alive, through its traceback.
                copy = type(error)(str(error), code=error.code)
                transaction.commit_error = None if self._session.transaction.is_open else copy
                raise
            transaction.commit_error = None
            self.note_ended()
        else:
            self.check_last_commit()

    def check_last_commit(self) -> None:
        """Raise the error of a failed commit again, unless the program has moved on from it."""
        if (failed := self._session.transaction.commit_error) is not None:
            message = f"the last commit has failed and has ended its transaction, so call rollback(): {failed}"
            raise type(failed)(message, code=failed.code)

    def roll_back(self) -> None:
        self.wait_for(self._session.roll_back)
        self.accept_failed_commit()
        self.note_ended()

    def abandon(self) -> None:
        """Roll back without a request."""
        self._session.abandon()
        self.accept_failed_commit()

    def accept_failed_commit(self) -> None:
        """Note that the program has moved on from a failed commit, so that its next commit is about later work."""
        self._session.transaction.commit_error = None

    def note_ended(self) -> None:
        """Apply the end of a transaction to the connection. Each call repeats this, as an exception may skip it."""
        transaction = self._session.transaction
        if not transaction.is_open and transaction is not self._last_ended:
            self.settings.end_transaction()
            self._temporary_names.end_transaction(transaction)
            self._last_ended = transaction

    def wait_for(self, request: Callable[..., _T], *arguments: object) -> _T:
        """Call a method of the session that sends something."""
        try:
            try:
                self.is_waiting = True
                return request(*arguments)
            finally:
                self.is_waiting = False
        except BaseException:
            self.is_waiting = False  # The exception may have come within the `finally`.
            raise

    def control(self, verb: str, sql: str) -> None:
        """Run BEGIN, COMMIT, END or ROLLBACK."""
        if verb == "ROLLBACK":
            self.roll_back()
        elif verb != "BEGIN":
            self.commit()
        elif not _asks_for_lock(sql):
            self.begin()
        elif self._like_sqlite3 and self.settings.values["query_only"]:
            raise errors.Refused(_QUERY_ONLY, code=_READONLY)
        elif not self._session.transaction.is_open:
            self._begin_with(statements.read("SELECT 1"), ())
        else:
            if self._like_sqlite3:  # SQLite takes the lock before it refuses the second BEGIN.
                self._session.transaction.wants_lock = True
                self.query("SELECT 1")
            self.begin()

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a statement in the open transaction, or else by itself."""
        transaction = self._session.transaction
        statement = statement.with_rowid if statement.is_upsert else statement
        if statement.kind is Kind.WRITE and self.settings.values["query_only"]:
            raise errors.Refused(_QUERY_ONLY, code=_READONLY)
        if statement.verb == "CREATE" and statement.temporary and not transaction.is_open:
            raise NotSupportedError(f"{temporary_names.LIFETIME}, and none is open: send BEGIN first")
        self._temporary_names.check(statement, transaction)
        if statement.verb == "DROP" and self._session.foreign_keys:
            self._protect_children(statements.dropped_table(statement.sql))
        if statement.kind is Kind.SAVEPOINT and (transaction.savepoints or not transaction.is_open):
            return self._run_savepoint(statement)
        if statement.kind is Kind.WRITE:
            self.accept_failed_commit()
        if statement.kind is Kind.WRITE and not transaction.is_open and self.settings.unsent({}):
            result = self._begin_with(statement, values, commits=True)
        else:
            result = self._send(statement, values)
        if statement.counts_rows:
            self.counters.note(statement, result, self._session.transaction)
        return result

    def query(self, sql: str, *values: Value) -> Rows:
        return self.run(statements.read(sql), values).returned

    def query_aside(self, sql: str, *values: Value) -> Rows:
        """Run a query that names none of the program's tables. It takes no snapshot, which could fail a later write."""
        return self.run(dataclasses.replace(statements.read(sql), uses_schema=False), values).returned

    def send_pragmas(self) -> None:
        """Give the open transaction the settings that it lacks."""
        sent = self._session.transaction.sent_pragmas
        for name, value in self.settings.unsent(sent).items():
            pragma = statements.read(f"PRAGMA {name} = {('OFF', 'ON', 'FAST')[int(value)]}")
            self.wait_for(self._session.run, pragma, ())
            sent[name] = value

    def _send(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        transaction = self._session.transaction
        # The settings concern only writes, so a snapshot does not need them.
        if transaction.is_open and (transaction.wants_lock or not transaction.is_deferred):
            self.send_pragmas()
        result = self.wait_for(self._session.run, statement, values)
        if self._temporary_names.note(statement, transaction):
            hidden = self.wait_for(self._session.run, statements.read(temporary_names.HIDDEN_QUERY), ())
            transaction.hidden_names = frozenset(name.upper() for (name,) in hidden.returned)
        return result

    def _begin_with(self, statement: Statement, values: tuple[Value, ...], *, commits: bool = False) -> Result:
        """Begin a transaction, and run its first statement. After any exception, no transaction is open."""
        try:
            try:
                self.begin(locks=statement.verb != "SAVEPOINT")
                result = self._send(statement, values)
                if statement.verb == "SAVEPOINT":
                    self._session.transaction.savepoints.append(statement)
                if commits:
                    self.commit()
            except errors.DbAccessorError:
                self.roll_back()
                raise
        except BaseException:
            self.abandon()
            raise
        return result

    def _run_savepoint(self, statement: Statement) -> Result:
        """As in SQLite, a savepoint outside a transaction begins one, and its RELEASE commits."""
        transaction = self._session.transaction
        remaining = savepoints_after(transaction.savepoints if transaction.is_open else [], statement)
        if not transaction.is_open:
            return self._begin_with(statement, ())
        if not remaining and self._like_sqlite3:  # If the commit is refused, the savepoint must still exist.
            self.commit()
            return Result(None, 0)
        try:
            result = self._send(statement, ())
            transaction.savepoints = remaining
            if not remaining:
                self.commit()
        except errors.DbAccessorError:
            raise
        except BaseException:
            self._session.spoil()  # It is no longer known which RELEASE must commit.
            raise
        return result

    def _protect_children(self, table: str | None) -> None:
        """Refuse a DROP TABLE that would cascade. Migration tools drop a table in order to rebuild it."""
        for (child,) in self.query(_CHANGED_BY_DROP, table):
            if self.query(f"SELECT 1 FROM {tokens.quoted(child)} LIMIT 1"):
                raise errors.Refused(
                    f"dropping {table} would delete or change rows of {child}: send PRAGMA foreign_keys = OFF before"
                    f" the transaction, or empty {child} first"
                )


def _asks_for_lock(begin: str) -> bool:
    return any(token.is_word("IMMEDIATE", "EXCLUSIVE") for token in tokens.split(begin))
