"""Begins and ends the transactions of one connection, and sends its checked statements to the session."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Protocol, runtime_checkable

from dbaccessor import errors
from dbaccessor.client.local_reads.queries import Definitions
from dbaccessor.client.transaction_state import TAKE_LOCK, Policy, TransactionState, savepoints_after
from dbaccessor.dbapi import built_ins, case_sensitive_like, conflicts, pragmas, temporary_names
from dbaccessor.dbapi.counters import Counters
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import Script, Series, SeriesResult
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

_QUERY_ONLY: Final = "attempt to write a readonly database: PRAGMA query_only is on"
_INTERRUPTED_COMMIT: Final = errors.Indefinite("it was interrupted by an exception, so its outcome is unknown")
_MAY_CHANGE_SCHEMA: Final = ("CREATE", "ALTER", "DROP", "ROLLBACK")
_CHANGED_BY_DROP: Final = (
    "SELECT DISTINCT s.name FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS f WHERE s.type = 'table'"
    """ AND f."table" = ?1 COLLATE NOCASE AND s.name <> ?1 COLLATE NOCASE"""
    " AND f.on_delete NOT IN ('NO ACTION', 'RESTRICT')"
)


class Session(Protocol):
    """The session interface that a connection uses. See `dbaccessor.client.sync.session.Session` for the methods."""

    foreign_keys: bool
    lock_seconds: float | None

    @property
    def transaction(self) -> TransactionState: ...
    def begin(self) -> None: ...
    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result: ...
    def accepts_series(self, step_count: int) -> bool: ...
    def run_series(self, series: Series) -> SeriesResult: ...
    def commit(self) -> None: ...
    def roll_back(self) -> None: ...
    def abandon(self) -> None: ...
    def abort_transaction(self) -> None: ...


@runtime_checkable
class LocalQueries(Protocol):
    """A session with local reads. `dbaccessor.client.local_reads.session.LocalReadSession` describes the methods."""

    has_definitions: bool

    def run_on_replica(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result: ...
    def close_results(self) -> None: ...


@dataclass
class _Record:
    """The state that `Transactions` keeps for one transaction. Each gets a new record, so nothing has to be reset."""

    commit_error: errors.DbAccessorError | None = None
    """Why its commit failed. A rollback or a later write clears this."""
    savepoints: list[Statement] = field(default_factory=list)
    """Its savepoints, but only if the first of them began the transaction."""
    sent_pragmas: dict[str, int | str] = field(default_factory=dict)
    has_inserted: bool = False
    has_temporary: bool = False
    """Whether it has created a temporary table, view or trigger."""
    hidden_names: temporary_names.Names = frozenset()
    """The temporary objects that later transactions could miss (`temporary_names.QUERY`)."""
    committed_names: temporary_names.Names = frozenset()
    """What `hidden_names` was when sqlite3 would last have committed."""
    freed_names: temporary_names.Names = frozenset()
    """The objects of earlier transactions that it has removed. A rollback would bring them back in SQLite."""
    has_checked_schema: bool = False


class Transactions:
    """Owns one connection's transaction, with its savepoints, pragmas and counters. Not thread-safe.

    No other part of the DB-API changes a transaction, and the connection's rules decide when this class does. It raises
    the errors of `dbaccessor.errors`.
    """

    is_waiting = False
    """Whether a session call is in progress. Its thread may run a signal handler or a finalizer in the meantime."""

    def __init__(self, session: Session, policy: Policy) -> None:
        self.settings = pragmas.Settings()
        self.counters = Counters()
        self.prefers_concurrent = False
        """Whether a transaction is concurrent unless it begins with a request for the write lock."""
        self.replaced_built_ins: set[str] = set()
        """The upper-case names of the built-in functions and collations that the program has replaced."""
        self._session = session
        self._policy = policy
        self._record = _Record()  # For the open transaction, or else the last one.
        self._temporary_names = temporary_names.TemporaryNames()
        self._last_ended = session.transaction  # The last one that `note_ended` has seen.

    @property
    def is_open(self) -> bool:
        return self._session.transaction.is_open

    @property
    def has_failed_commit(self) -> bool:
        return self._record.commit_error is not None

    def has_inserted(self) -> bool:
        """Return whether the last insert belongs to the open transaction, so that the leader knows its rowid."""
        return self.is_open and self._record.has_inserted

    def read_counters(self) -> dict[str, int | str | None]:
        return self.counters.read(self.query_without_snapshot)

    def begin(self, *, concurrent: bool | None = None, keeps_commit_error: bool = False) -> None:
        """Begin a transaction, without a request. Raises Refused if one is open."""
        self.note_ended()
        if not self._session.transaction.is_open:  # This comes first, so that no transaction has another's record.
            self._record = _Record(self._record.commit_error if keeps_commit_error else None)
        self._session.begin()
        if self.prefers_concurrent if concurrent is None else concurrent:
            self.lock_at_next_statement()  # It must not read from a snapshot either, which could also fail its write.
            self._session.transaction.admit_concurrent = conflicts.admit_transaction
            self._session.transaction.is_concurrent = True

    def begin_with_lock(self) -> None:
        """Begin a transaction, and wait for the write lock. Raises Refused if one is open."""
        if self._session.transaction.is_open:
            self._session.begin()  # The session refuses this.
        self._begin_with(TAKE_LOCK, ())

    def lock_at_next_statement(self) -> None:
        """Make the next statement in the open transaction take the write lock, even a query. Sends nothing."""
        self._session.transaction.stop_deferring()

    def expect_write(self, is_expected: bool) -> None:
        """While a write is expected, even a query takes the write lock in a deferred transaction.

        Under `query_only` the write will be rejected, so a query that prepares it must not keep other writers waiting.
        """
        self._session.transaction.expect_write(is_expected and not self.settings.values["query_only"])

    def protect_shadowed_tables(self) -> None:
        """Protect the tables that are hidden now, even if the transaction is rolled back (`temporary_names`)."""
        self._record.committed_names = frozenset(name for name in self._record.hidden_names if name[0] != "rows")
        self._record.freed_names = frozenset()

    def commit(self) -> None:
        """Commit the transaction. If that fails, later commits fail too, until a rollback or new work.

        SQLite keeps a transaction open after a busy COMMIT, so programs call `commit` again. Here the transaction has
        ended, and a successful empty commit would suggest that their rows were stored.
        """
        transaction = self._session.transaction
        if not transaction.is_open:
            self.check_last_commit()
            return
        record = self._record
        if record.hidden_names:
            record.committed_names = temporary_names.without_empty_tables(record.hidden_names, self._query_unchecked)
        else:
            record.committed_names = frozenset()
        record.commit_error = _INTERRUPTED_COMMIT
        try:
            self.wait_for(self._session.commit)
        except errors.DbAccessorError as error:
            if isinstance(error, errors.Indefinite):
                conflicts.note_commit()
            # The error itself would keep the connection alive, through its traceback.
            copy = type(error)(str(error), code=error.code)
            record.commit_error = None if self._session.transaction.is_open else copy
            raise
        conflicts.note_commit()
        record.commit_error = None
        record.freed_names = frozenset()
        self.note_ended()

    def check_last_commit(self) -> None:
        """Raise the error of a failed commit again, unless the program has moved on from it."""
        if (commit_error := self._record.commit_error) is not None:
            message = f"the last commit failed and ended its transaction, so call rollback(): {commit_error}"
            raise type(commit_error)(message, code=commit_error.code)

    def roll_back(self) -> None:
        self.wait_for(self._session.roll_back)
        self.accept_failed_commit()
        self.note_ended()

    def abandon(self) -> None:
        """Roll back without a request."""
        self._session.abandon()
        self.accept_failed_commit()

    def abort_transaction(self) -> None:
        """Roll back what the transaction has done, and let its later statements and its commit fail."""
        self._session.abort_transaction()

    def accept_failed_commit(self) -> None:
        """Record that the program has moved on from a failed commit, so that its next commit applies to later work."""
        self._record.commit_error = None

    def note_ended(self) -> None:
        """Update the connection after a transaction ends. Runs on every call, because an exception may skip it."""
        transaction = self._session.transaction
        if not transaction.is_open and transaction is not self._last_ended:
            self.settings.end_transaction()
            self._temporary_names.expire(self._record.committed_names | self._record.freed_names)
            self._last_ended = transaction

    def wait_for[T](self, request: Callable[..., T], *arguments: object) -> T:
        """Call a session method that sends a request, with `is_waiting` set."""
        try:
            try:
                self.is_waiting = True
                return request(*arguments)
            finally:
                self.is_waiting = False
        except BaseException:
            self.is_waiting = False  # The exception may have been raised inside the `finally`.
            raise

    def check_writable(self) -> None:
        if self.settings.values["query_only"]:
            raise errors.Refused(_QUERY_ONLY, code=errors.READONLY)

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a statement in the open transaction, or on its own if there is none."""
        transaction = self._session.transaction
        statement = statement.with_rowid if statement.is_upsert else self._temporary_names.redirect_drop(statement)
        self.check_temporary_names(statement)
        if statement.kind is Kind.WRITE:
            self._check_write(statement)
            self._record.commit_error = None  # The program has moved on.
            if not transaction.is_open:
                conflicts.note_commit()
        if statement.kind is Kind.SAVEPOINT and (self._record.savepoints or not transaction.is_open):
            return self._run_savepoint(statement)
        try:
            if statement.kind is Kind.WRITE and not transaction.is_open and self._needs_preamble():
                result = self._begin_with(statement, values, commits=True)
            else:
                result = self._send(statement, values)
        except errors.DbAccessorError:
            if statement.counts_rows:
                self.counters.note_failure(statement)
            raise
        if statement.counts_rows and self.counters.note(statement, result):
            self._record.has_inserted = True
        return result

    def vacuum(self, statement: Statement) -> None:
        if self.is_open:
            raise errors.Refused(statements.VACUUM_IN_TRANSACTION, code=errors.ERROR)
        self.check_writable()
        self.wait_for(self._session.run, statement, ())

    def accepts_series(self, step_count: int) -> bool:
        return self._session.accepts_series(step_count)

    def make_script(self, text: str, reserved: list[str]) -> Script | None:
        """Return a series for these statements, or None if each has to be checked for temporary names."""
        if self._temporary_names.has_expired:
            return None
        return Script(text, reserved, self.counters.rowid_for_leader(self.query_without_snapshot))

    def run_series(self, series: Series) -> SeriesResult:
        """Run the leading steps of a series, after a write that `run` has run."""
        try:
            result = self.wait_for(self._session.run_series, series)
        except errors.DbAccessorError:
            self.counters.note_failure(series.statement)
            raise
        self._record.has_inserted |= self.counters.note_series(series, result)
        return result

    def query(self, sql: str, *values: Value) -> Rows:
        return self.run(statements.read(sql), values).returned

    def query_without_snapshot(self, sql: str, *values: Value) -> Rows:
        """Run a query that names none of the program's tables. It takes no snapshot, which could fail a later write."""
        return self.run(dataclasses.replace(statements.read(sql), uses_schema=False), values).returned

    def update_pragmas(self) -> None:
        """Send changed settings immediately, if the open transaction has already been sent any."""
        if self.is_open and self._record.sent_pragmas:
            self._send_pragmas()

    def check_temporary_names(self, statement: Statement) -> None:
        """Reject a statement that SQLite would run with a temporary object of an earlier transaction."""
        self._temporary_names.check(statement, self._record.hidden_names if self.is_open else frozenset())

    def check_schema(self, statement: Statement) -> None:
        """Reject a statement if the schema uses something that this connection has redefined.

        Any connection may change the schema at any time, so this is checked again in each transaction.
        """
        is_checked = self.is_open and self._record.has_checked_schema
        if not self._redefines_built_ins() or is_checked or not statement.uses_schema:
            return
        if statement.verb not in ("DROP", "PRAGMA"):
            built_ins.check_schema(self._query_unchecked, self.replaced_built_ins)
            if self.settings.values["case_sensitive_like"]:
                case_sensitive_like.check_schema(self._query_unchecked)
            self._record.has_checked_schema = True

    def _redefines_built_ins(self) -> bool:
        return bool(self.replaced_built_ins or self.settings.values["case_sensitive_like"])

    def _needs_preamble(self) -> bool:
        """Return whether other statements must precede a write in its transaction."""
        return self._redefines_built_ins() or bool(self.settings.unsent({}))

    def _check_write(self, statement: Statement) -> None:
        is_open = self._session.transaction.is_open
        self.check_writable()
        if statement.verb == "CREATE" and statement.temporary and not is_open:
            raise NotSupportedError(f"{temporary_names.LIFETIME}, and no transaction is open: execute BEGIN first")
        if statement.verb == "DROP" and self._session.foreign_keys:
            self._protect_children(statements.dropped_table(statement.sql))

    def _send_pragmas(self) -> None:
        """Send the open transaction any settings that it does not have yet."""
        sent = self._record.sent_pragmas
        for name, value in self.settings.unsent(sent).items():
            pragma = statements.read(f"PRAGMA {name} = {('OFF', 'ON', 'FAST')[int(value)]}")
            self.wait_for(self._session.run, pragma, ())
            sent[name] = value

    def _send(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        transaction = self._session.transaction
        # The settings concern only writes, so a snapshot does not need them.
        if transaction.is_open and (transaction.expects_write or not transaction.is_deferred):
            self._send_pragmas()
        self.check_schema(statement)
        result = self.wait_for(self._session.run, statement, values)
        if statement.verb in _MAY_CHANGE_SCHEMA or statement.verb == "DELETE":
            self._note_temporary_names(statement)
        return result

    def _note_temporary_names(self, statement: Statement) -> None:
        record = self._record
        record.has_temporary |= statement.verb == "CREATE" and statement.temporary
        if statement.verb in ("DROP", "DELETE"):
            freed_names = self._temporary_names.note_removal(statement)
            if self.is_open:
                record.freed_names |= freed_names
        elif statement.verb == "ROLLBACK":  # The savepoint may be older than the DROP.
            self._temporary_names.expire(record.freed_names)
        if self.is_open and record.has_temporary and statement.verb != "DELETE":
            rows = self._query_unchecked(temporary_names.QUERY)
            record.hidden_names = frozenset((kind, temporary_names.fold(name)) for kind, name in rows)

    def _query_unchecked(self, sql: str, *values: Value) -> Rows:
        return self.wait_for(self._session.run, statements.read(sql), values).returned

    def _begin_with(self, statement: Statement, values: tuple[Value, ...], *, commits: bool = False) -> Result:
        """Begin a transaction, and run its first statement. After any exception, no transaction is open."""
        try:
            try:
                self.begin(concurrent=None if statement.verb == "SAVEPOINT" else False)
                if statement.verb != "SAVEPOINT":
                    self.lock_at_next_statement()
                result = self._send(statement, values)
                if statement.verb == "SAVEPOINT":
                    self._record.savepoints.append(statement)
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
        remaining = savepoints_after(self._record.savepoints if transaction.is_open else [], statement)
        if not transaction.is_open:
            return self._begin_with(statement, ())
        if not remaining and self._policy.keeps_refused_commit:  # The savepoint must survive a rejected commit.
            self.commit()
            return Result(None, 0)
        try:
            result = self._send(statement, ())
            self._record.savepoints = remaining
            if not remaining:
                self.commit()
        except errors.DbAccessorError:
            raise
        except BaseException:
            self._session.abort_transaction()  # It is no longer known which RELEASE must commit.
            raise
        return result

    def _protect_children(self, table: str | None) -> None:
        """Reject a DROP TABLE that would cascade. Migration tools drop a table in order to rebuild it."""
        for (child,) in self.query(_CHANGED_BY_DROP, table):
            if self.query(f"SELECT 1 FROM {tokens.quoted(child)} LIMIT 1"):
                raise errors.Refused(
                    f"dropping {table} would delete or change rows in {child}: execute PRAGMA foreign_keys = OFF before"
                    f" the transaction, or empty {child} first"
                )
