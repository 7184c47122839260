"""The connection of PEP 249, with the interface of sqlite3. docs/reference/dbapi.md describes it."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import logging
import os
import re
import sqlite3
import threading
from collections.abc import Callable, Generator, Iterable
from types import EllipsisType
from typing import Any, Final, TypeVar, cast

from dbaccessor import errors
from dbaccessor.dbapi import (
    batching,
    conversion,
    dumps,
    exceptions,
    peewee_dates,
    pragmas,
    rewriting,
    substitutes,
    time_zones,
)
from dbaccessor.dbapi.block import Block
from dbaccessor.dbapi.cursor import Cursor
from dbaccessor.dbapi.extensions import Extensions
from dbaccessor.dbapi.transactions import LocalQueries, Session, Transactions
from dbaccessor.dqlite.protocol.results import Result, Rows, TypedResult
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

log = logging.getLogger(__name__)

LEGACY_TRANSACTION_CONTROL: Final = -1
WAIT_SECONDS: Final = 10

_NOTHING: Final = Result(None, 0)
_LEVELS: Final = ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE")
_VERB: Final = re.compile(r"\s*[A-Za-z]")
# A SELECT without the words at which `Connection._read` may edit it.
_PLAIN_QUERY: Final = re.compile(
    r"\s*SELECT\b(?!.*(last_insert_rowid|changes|like|unistr|sqlite_|table_list|regexp|\bdate_(part|trunc)))",
    re.IGNORECASE | re.DOTALL,
)
_SCHEMA_WITH_LIKE: Final = "SELECT name, sql FROM sqlite_schema WHERE instr(lower(sql), 'like')"
_STORED_LIKE: Final = "PRAGMA case_sensitive_like cannot apply to the LIKE in {}, which all connections share: use GLOB"
_LOST_WORK: Final = (
    "a transaction has ended without commit(), so %s is rolled back, which sqlite3 would have stored: call commit(), or"
    " connect with like_sqlite3=True"
)
# sqlite3 begins a transaction only for a statement whose first word is one of these, and so not for `WITH … INSERT`.
CHANGES_ROWS: Final = re.compile(r"(?:\s|--[^\n]*|/\*.*?\*/)*+(?:INSERT|UPDATE|DELETE|REPLACE)", re.I | re.DOTALL)
_INTERRUPTED: Final = (
    "this call has interrupted another one on the same connection, and nothing was done: in a signal handler, only set"
    " a flag, or raise an exception"
)

_Method = TypeVar("_Method", bound=Callable[..., Any])


def exclusive(method: _Method) -> _Method:
    """Let a method of `Connection` keep other threads out, and raise the exceptions of PEP 249.

    This is no context manager, because an exception within one that is written in Python would leave the lock held.
    """

    @functools.wraps(method)
    def locked(self: Connection, *arguments: Any, **keywords: Any) -> Any:
        self._check_open()
        with self._lock:
            transactions = self._transactions
            if transactions.is_waiting:  # Each call would take the other's answer, even for a COMMIT.
                raise exceptions.ProgrammingError(_INTERRUPTED)
            try:
                transactions.note_ended()
                return method(self, *arguments, **keywords)
            except errors.DbAccessorError as error:
                raise self._translate(error) from error
            finally:
                if self._closed:
                    self._session.abandon()

    return cast(_Method, locked)


class Connection(Extensions):
    """A DB-API connection to a replicated database.

    Threads may share a connection, and then share its transaction, except for a `transaction` block.

    By default, the first write begins a transaction, which lasts until `commit` or `rollback`. With `serializable`, a
    query begins it too. Without a `row_factory`, cursors return `Row` objects, or plain tuples if `named_rows` is off.
    """

    like_sqlite3 = False
    """Whether this is a connection of `dbaccessor.sqlite3`, or one with the option of this name."""

    _pid = 0
    _bind = staticmethod(conversion.bind)
    _translate = staticmethod(exceptions.translate)

    def __init__(
        self,
        session: Session,
        *,
        autocommit: int = LEGACY_TRANSACTION_CONTROL,
        isolation_level: str | EllipsisType | None = ...,
        detect_types: int = 0,
        check_same_thread: bool = False,
    ) -> None:
        super().__init__()
        self.serializable = False
        self.named_rows = True
        self.row_factory: Callable[[Any, tuple[Any, ...]], object] | None = None
        self.text_factory: Callable[[bytes], object] = str
        self._session = session
        self._local = session if isinstance(session, LocalQueries) else None
        self._transactions = Transactions(session, like_sqlite3=self.like_sqlite3)
        self._time_zone = time_zones.LeaderTimeZone(self._transactions.query_aside)
        self._detect_types = detect_types
        self._thread = threading.get_ident() if check_same_thread else None
        self._lock = threading.RLock()
        self._closed = False
        self._level: str | EllipsisType | None = ...
        self._pid = os.getpid()  # From here on, `__del__` finds all attributes.
        self.autocommit = autocommit
        if isolation_level is not ...:
            self.isolation_level = isolation_level

    @property
    def autocommit(self) -> int:
        """True commits each write, and False none. By default, `isolation_level` decides."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, mode: int) -> None:
        if mode not in (True, False, LEGACY_TRANSACTION_CONTROL):
            raise ValueError("autocommit must be True, False, or sqlite3.LEGACY_TRANSACTION_CONTROL")
        self._autocommit = mode if mode == LEGACY_TRANSACTION_CONTROL else bool(mode)
        self._apply_autocommit()

    def _apply_autocommit(self) -> None:
        if self._autocommit is True and self.in_transaction:
            self.commit()

    @property
    def isolation_level(self) -> str | None:
        """None commits each write. Once another level is set, only a change of rows begins a transaction."""
        return "" if self._level is ... else self._level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if level is not None and not isinstance(level, str):
            raise TypeError("isolation_level must be str or None")
        if level is not None and str.upper(level) not in _LEVELS:
            raise ValueError("isolation_level string must be '', 'DEFERRED', 'IMMEDIATE', or 'EXCLUSIVE'")
        self._level = level and str.upper(level)
        self._apply_isolation_level()

    def _apply_isolation_level(self) -> None:
        if self.commits_each_write and self.in_transaction:
            self.commit()

    @property
    def commits_each_write(self) -> bool:
        return self._level is None if self._autocommit == LEGACY_TRANSACTION_CONTROL else bool(self._autocommit)

    @property
    def in_transaction(self) -> bool:
        return self._session.transaction.is_open

    @property
    def total_changes(self) -> int:
        """The rows that this connection's statements have changed, without those of triggers and foreign keys."""
        self._check_open(any_thread=True)
        return self._transactions.counters.total_changes

    @property
    def is_inherited(self) -> bool:
        """Whether another process has opened the connection, and has then forked this one."""
        return self._pid != os.getpid()

    def cursor(self, factory: Callable[[Connection], Cursor] = Cursor) -> Cursor:
        self._check_open()
        cursor = factory(self)
        if not issubclass(type(cursor), Cursor):
            raise TypeError(f"factory must return a dbaccessor.dbapi.Cursor, not {type(cursor).__name__}")
        if self.row_factory is not None:
            cursor.row_factory = self.row_factory
        return cursor

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, many: Iterable[Parameters]) -> Cursor:
        return self.cursor().executemany(sql, many)

    def executescript(self, script: str) -> Cursor:
        return self.cursor().executescript(script)

    def commit(self) -> None:
        """End the transaction. After any error except CommitInDoubt, it has been rolled back.

        After an error, each further `commit` raises it again, until `rollback`, a write or a new transaction.
        """
        self._end("COMMIT")

    def rollback(self) -> None:
        self._end("ROLLBACK")

    def transaction(self) -> Block[Connection]:
        """Commit when the block ends, and roll back when it raises. Within a transaction, this is a savepoint.

        Its reads run under the write lock too. Other threads that use this connection wait until the block has ended.
        """
        return Block(self._block)

    def _block(self) -> Generator[Connection]:
        self._check_open()
        with self._lock:
            if self._transactions.is_waiting:
                raise exceptions.ProgrammingError(_INTERRUPTED)
            yield from self._savepoint_block() if self.in_transaction else self._transaction_block()

    def _transaction_block(self) -> Generator[Connection]:
        try:
            try:
                self._lock_at_next_statement()
                yield self
                self._end("COMMIT")
            except BaseException:
                self._end("ROLLBACK")
                raise
        except BaseException:
            self._abandon()  # A signal handler may have interrupted the rollback.
            raise

    def _savepoint_block(self) -> Generator[Connection]:
        is_released = False
        try:
            self._run("SAVEPOINT block", ())
            self._lock_at_next_statement()
            try:
                yield self
            except BaseException:
                try:
                    self._run("ROLLBACK TO block", ())
                    self._run("RELEASE block", ())
                    is_released = True
                except exceptions.Unavailable as lost:  # The whole transaction is rolled back.
                    interruptions.pass_on(lost)
                raise
            self._run("RELEASE block", ())
            is_released = True
        finally:
            if not is_released and not self.is_inherited:
                self._session.spoil()  # Otherwise a part of the block could be committed.

    def _lock_at_next_statement(self) -> None:
        """Let even a query take the write lock. This begins a transaction if none is open, and sends nothing."""
        if not self.in_transaction:
            self._run("BEGIN", ())
        self._session.transaction.is_deferred = False

    def _abandon(self) -> None:
        """Roll back without a request, unless the caller has no right to use the connection now."""
        if not self.is_inherited:
            with self._lock:
                if not self._transactions.is_waiting:
                    self._transactions.abandon()

    def close(self) -> None:
        """Roll back what is not committed. A member in this process keeps running."""
        if not self.is_inherited:  # A thread that the fork has left behind may hold the lock.
            self._check_thread()
            with self._lock:
                was_closed = self._closed
                self._closed = True
                if self._local is not None:
                    self._local.close_results()
                if not was_closed and not self._transactions.is_waiting:  # Otherwise `exclusive` rolls back.
                    self._warn_of_lost_work()
                    self._transactions.wait_for(self._session.roll_back)

    def __enter__(self) -> Connection:
        self._check_open(any_thread=True)
        interruptions.guard(self, self._abandon)
        self._transactions.accept_failed_commit()
        return self

    @interruptions.GuardedExit
    def __exit__(self, kind: object, *_: object) -> None:
        """Commit, or roll back after an exception. As in sqlite3, the connection stays open."""
        if kind is None:
            self.commit()
        else:
            self.rollback()

    def __del__(self) -> None:
        if self._pid == os.getpid():
            self._warn_of_lost_work()
            self._session.abandon()

    # The methods for `Cursor`.

    @exclusive
    def _run(self, sql: str, parameters: Parameters, *, in_script: bool = False) -> tuple[Result, bool]:
        """Return the statement's result, and whether this has a count of rows."""
        self._check_length(sql)
        prepared = self._prepare(sql)
        if isinstance(prepared, Result):
            return prepared, False
        statement, edits = prepared
        values = self._bind(statement, parameters)
        self._begin_for(statement, in_script=in_script)
        if self._tracer is not None:
            self._trace(rewriting.expanded(sql, values))
        if statement.kind is Kind.CONTROL:
            self._transactions.control(statement.verb, sql)
            return _NOTHING, False
        if self._detect_types & sqlite3.PARSE_DECLTYPES:
            statement = statement.with_types
        if name := self._python_callee(statement):
            result = self._run_with_python(name, statement, values, is_alone=not self.in_transaction)
        elif statement.calls_date_function and self._time_zone.would_falsify(statement, values):
            result = self._run_in_own_time_zone(statement, values, is_alone=not self.in_transaction)
        else:
            result = self._transactions.run(statement, values)
        transaction = self._session.transaction
        if transaction.is_open and transaction.has_only_ddl:  # sqlite3 has committed the DDL.
            transaction.committed_names = transaction.hidden_names
        if statement.wants_types and not isinstance(result, TypedResult) and result.returned:
            raise exceptions.NotSupportedError("PARSE_DECLTYPES needs a leader of 0.4.0 or later")
        if edits:
            columns = tuple(rewriting.original_name(name, sql, edits) for name in result.returned.columns)
            result = dataclasses.replace(result, returned=Rows(columns, result.returned.rows))
        return result, statement.counts_rows

    @exclusive
    def _run_many(self, sql: str, many: Iterable[Parameters]) -> int:
        self._check_length(sql)
        statement, edits = self._read(sql)
        if statement.kind is not Kind.WRITE:
            raise self._refuse_many(statement)
        needs_block = self.commits_each_write and not self.in_transaction and not self.like_sqlite3
        commits_each_row = self.like_sqlite3 and not self.in_transaction
        with self.transaction() if needs_block else contextlib.nullcontext():
            if commits_each_row or edits or self._tracer is not None or not statement.counts_rows:
                return sum(self._run(sql, parameters)[0].rows_affected for parameters in many)
            return self._run_batches(statement, many)

    @exclusive
    def _run_script(self, script: str) -> None:
        self._check_length(script)
        self._commit_before_script()
        for sql in tokens.split_script(script):
            self._run(sql, (), in_script=True)

    def _commit_before_script(self) -> None:
        if self.in_transaction:
            self.commit()

    def _check_open(self, *, any_thread: bool = False) -> None:
        if self._pid != os.getpid():
            if not self._pid:
                raise exceptions.ProgrammingError("Base Connection.__init__ not called.")
            raise exceptions.ProgrammingError("Cannot operate on a closed database: connect again after a fork.")
        if self._closed:
            raise exceptions.ProgrammingError("Cannot operate on a closed database.")
        if not any_thread:
            self._check_thread()

    def _check_thread(self) -> None:
        if self._thread is not None and self._thread != threading.get_ident():
            raise exceptions.ProgrammingError(
                "SQLite objects created in a thread can only be used in that same thread, with check_same_thread"
            )

    def _refuse_many(self, statement: Statement) -> Exception:
        return errors.Refused(f"executemany() can only run statements that write, not {statement.verb}")

    @exclusive
    def _query(self, sql: str, *values: str) -> Rows:
        """Run a query of our own, which the program's trace and factories do not see."""
        return self._transactions.query_aside(sql, *values)

    def _run_own(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        return self._transactions.run(statement, values)

    def _read_counters(self) -> dict[str, int | None]:
        return self._transactions.counters.read(self._transactions.query_aside)

    def _own_edits(self, sql: str) -> Iterable[rewriting.Edit]:
        """Return the edits that a subclass adds to those of `_read`."""
        return ()

    def _prepare(self, sql: str) -> tuple[Statement, list[rewriting.Edit]] | Result:
        """Return what `_read` returns, or the result of a statement that the connection answers itself."""
        if len(sql) <= statements.MAX_SHORT_CHARACTERS and (statement := _plain_query(sql)) is not None:
            self._check_statement(statement)
            return statement, []
        return self._answer_here(sql) or self._read(sql)

    def _answer_here(self, sql: str) -> Result | None:
        """Return the result of an empty statement, of a pragma of the connection, or of a dump's special lines."""
        if (not _VERB.match(sql) and not tokens.split(sql)) or dumps.is_sample(sql):
            return _NOTHING
        if pragma := pragmas.parse(sql):
            self._trace(sql)
            return Result(None, 0, self._apply(pragma))
        is_dump = self._transactions.settings.values["writable_schema"] and self.in_transaction
        return _NOTHING if is_dump and dumps.load(sql, self._transactions.query) else None

    def _read(self, sql: str) -> tuple[Statement, list[rewriting.Edit]]:
        """Return the statement to send, and how its text differs from `sql`."""
        statement = statements.read(sql)
        edits: list[rewriting.Edit] = []
        if statement.verb == "VACUUM":
            raise errors.Refused(statements.NO_VACUUM)
        edits += substitutes.regexp(sql, self._regexp) if self._regexp else ()
        is_case_sensitive = self._transactions.settings.values["case_sensitive_like"]
        if statement.verb not in ("CREATE", "ALTER"):
            transaction = self._session.transaction
            has_inserted = transaction.is_open and transaction.has_inserted
            edits += rewriting.counters(sql, self._read_counters, is_known_to_leader=has_inserted)
            edits += rewriting.case_sensitive_like(sql) if is_case_sensitive else ()
            edits += dumps.without_unistr(sql)
            edits += self._own_edits(sql)
            edits += peewee_dates.edits(sql, self._peewee_dates) if self._peewee_dates else ()
        elif is_case_sensitive and rewriting.has_like(sql):
            raise exceptions.NotSupportedError(_STORED_LIKE.format("this definition"))
        if edits:
            statement = statements.read(rewriting.apply(sql, edits))
        self._check_statement(statement)
        return statement, edits

    def _begin_for(self, statement: Statement, *, in_script: bool = False) -> None:
        """Begin a transaction if the connection's mode asks for one before this statement."""
        transaction = self._session.transaction
        if statement.kind is Kind.READ and not (self.serializable or transaction.has_only_ddl):
            return
        is_ddl = statement.kind is Kind.WRITE and not statement.counts_rows
        if transaction.has_only_ddl and statement.verb == "BEGIN":
            # sqlite3 has committed the DDL. If that has failed here, a repeated BEGIN fails too.
            self.commit()
        if transaction.began_with_savepoint and statement.verb == "RELEASE":
            transaction.stored_by_sqlite3 = "a released savepoint"
        transaction.has_only_ddl &= transaction.is_open and (is_ddl or statement.kind is Kind.READ)
        if transaction.is_open or in_script or self.commits_each_write or statement.kind is Kind.CONTROL:
            return
        only_for_rows = self._autocommit == LEGACY_TRANSACTION_CONTROL and self._level is not ...
        if self.serializable or (statement.counts_rows if only_for_rows else statement.kind is not Kind.READ):
            self._trace(f"BEGIN {self.isolation_level or ''}")
            self._transactions.begin()
            if self._autocommit == LEGACY_TRANSACTION_CONTROL and not self.serializable:
                self._note_first(statement, is_ddl=is_ddl)

    def _note_first(self, statement: Statement, *, is_ddl: bool) -> None:
        """Note if a statement has begun a transaction, which it would not do in sqlite3."""
        transaction = self._session.transaction
        if is_ddl:
            transaction.stored_by_sqlite3 = "its DDL"
            transaction.has_only_ddl = True
        elif statement.kind is Kind.SAVEPOINT:
            transaction.began_with_savepoint = True
        elif not CHANGES_ROWS.match(statement.sql):
            transaction.stored_by_sqlite3 = "a write that begins with WITH"

    def _warn_of_lost_work(self) -> None:
        if self.in_transaction and (work := self._session.transaction.stored_by_sqlite3):
            log.warning(_LOST_WORK, work)

    def _run_batches(self, statement: Statement, many: Iterable[Parameters]) -> int:
        batch = batching.Batch(statement, self._transactions.run, foreign_keys=self._session.foreign_keys)
        try:
            for parameters in many:
                values = self._bind(statement, parameters)
                self._begin_for(statement)
                if statement.calls_date_function and self._time_zone.would_falsify(statement, values):
                    raise exceptions.NotSupportedError(time_zones.MISMATCH)
                batch.add(values)
                if not batching.can_read_ahead(many):
                    batch.flush()
        finally:
            batch.flush()
        counters = self._transactions.counters
        if batch.has_ended_together:  # changes() counts only the last row.
            counters.changes = min(1, counters.changes)
        return batch.rows_affected

    def _apply(self, pragma: pragmas.Pragma) -> Rows:
        session = self._session
        settings = self._transactions.settings
        lock_seconds = WAIT_SECONDS if session.lock_seconds is None else session.lock_seconds
        settings.values.update(foreign_keys=int(session.foreign_keys), busy_timeout=round(lock_seconds * 1000))
        was_case_sensitive = settings.values["case_sensitive_like"]
        rows = settings.apply(pragma)
        if pragma.name == "foreign_keys" and not self.in_transaction:  # SQLite too ignores it within a transaction.
            session.foreign_keys = bool(settings.values["foreign_keys"])
        elif session.transaction.has_only_ddl and session.foreign_keys != bool(settings.values["foreign_keys"]):
            # sqlite3 has committed the DDL, and obeys. Ignoring the pragma would let rows lose their parents.
            session.foreign_keys = not session.foreign_keys
            self.commit()
        elif pragma.name == "defer_foreign_keys" and self.in_transaction and session.transaction.sent_pragmas:
            self._transactions.send_pragmas()  # It changes what COMMIT checks, so it cannot wait for a statement.
        elif pragma.name == "busy_timeout" and pragma.value is not None:
            session.lock_seconds = int(settings.values["busy_timeout"]) / 1000
        elif settings.values["case_sensitive_like"] and not was_case_sensitive:
            settings.values["case_sensitive_like"] = 0
            for name, sql in self._transactions.query(_SCHEMA_WITH_LIKE):
                if rewriting.has_like(sql):
                    raise exceptions.NotSupportedError(_STORED_LIKE.format(name))
            settings.values["case_sensitive_like"] = 1
        return rows

    @exclusive
    def _end(self, verb: str) -> None:
        if self.in_transaction:
            self._trace(verb)
        if verb == "ROLLBACK":
            self._warn_of_lost_work()
        self._transactions.control(verb, verb)


@functools.lru_cache(256)
def _plain_query(sql: str) -> Statement | None:
    """Return a query that every connection sends as it is. This spares a local read the search for edits."""
    return statements.read(sql) if _PLAIN_QUERY.match(sql) else None
