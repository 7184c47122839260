"""The PEP 249 connection, with sqlite3's interface. See docs/reference/dbapi.md.

It controls which thread and process may make a call, and raises PEP 249 exceptions. Its `Rules` decide when
transactions begin and end, and its `Runner` runs the statements.
"""

from __future__ import annotations

import contextlib
import functools
import os
import sqlite3
import threading
from collections.abc import Callable, Generator, Iterable, Sequence
from types import EllipsisType
from typing import TYPE_CHECKING, Any, ClassVar, Final, cast

from dbaccessor import errors
from dbaccessor.dbapi import block_steps, conversion, exceptions
from dbaccessor.dbapi.block import Block
from dbaccessor.dbapi.counters import LastRowid
from dbaccessor.dbapi.cursor import Cursor
from dbaccessor.dbapi.extensions import Extensions
from dbaccessor.dbapi.own_rules import OwnRules
from dbaccessor.dbapi.rules import LEGACY_TRANSACTION_CONTROL as LEGACY_TRANSACTION_CONTROL
from dbaccessor.dbapi.rules import Rules
from dbaccessor.dbapi.runner import Runner
from dbaccessor.dbapi.transactions import Session
from dbaccessor.dqlite.protocol.results import Result, Rows
from dbaccessor.sql.parameters import Parameters
from dbaccessor.support import interruptions

# Libraries recognize a connection by this class. Type checkers don't see it, because our cursors are not sqlite3's.
if TYPE_CHECKING:
    _StandardConnection = object
else:
    _StandardConnection = sqlite3.Connection

_INTERRUPTED: Final = (
    "this call interrupted another call on the same connection and had no effect: a signal handler should only set a"
    " flag or raise an exception"
)


def exclusive[Method: Callable[..., Any]](method: Method) -> Method:
    """Decorate a `Connection` method so that it holds the connection's lock and raises PEP 249 exceptions.

    This is not a context manager, because an exception inside one written in Python would leave the lock held.
    """

    @functools.wraps(method)
    def locked(self: Connection, *arguments: Any, **keywords: Any) -> Any:
        self._check_open()
        with self._lock:
            self._last_thread = threading.get_ident()
            transactions = self._transactions
            if transactions.is_waiting:  # Each call would receive the other's response, even for a COMMIT.
                raise exceptions.ProgrammingError(_INTERRUPTED)
            try:
                transactions.note_ended()
                if self._runner.batch is not None:  # The iterator of `executemany` has made this call.
                    self._runner.batch.flush_for_iterator()
                return method(self, *arguments, **keywords)
            except errors.DbAccessorError as error:
                raise self._translate(error) from error
            finally:
                if self._closed:
                    self._session.abandon()

    return cast(Method, locked)


class Connection(Extensions, _StandardConnection):
    """A DB-API connection to a replicated database.

    Threads may share a connection, and then share its transaction, except for a `transaction` block.

    By default, the first write begins a transaction, which lasts until `commit` or `rollback`. With `serializable`, a
    query begins it too. Without a `row_factory`, cursors return `Row` objects, or plain tuples if `named_rows` is off.

    The underlying C connection is closed from the start, so its methods raise an error and cannot open any file.
    """

    like_sqlite3 = False
    """Whether this is a `dbaccessor.sqlite3` connection, or was opened with the `like_sqlite3` option."""

    _pid = 0
    # At exit, objects that use this connection are not finalized while this thread has a transaction open on it.
    _last_thread = 0
    _rules_class: ClassVar[type[Rules]] = OwnRules
    _runner_class: ClassVar[type[Runner]] = Runner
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
        conversion.disable_c_part(self)
        self.named_rows = True
        self.row_factory: Callable[[Any, tuple[Any, ...]], object] | None = None
        self.text_factory: Callable[[bytes], object] = str
        self._session = session
        self._rules = self._rules_class(session)
        self._runner = self._runner_class(self._rules, detect_types)
        self._transactions = self._rules.transactions
        self._detect_types = detect_types
        self._thread = threading.get_ident() if check_same_thread else None
        self._lock = threading.RLock()
        self._closed = False
        self._pid = os.getpid()  # From here on, `__del__` finds all attributes.
        self.autocommit = autocommit
        if isolation_level is not ...:
            self.isolation_level = isolation_level

    @property
    def autocommit(self) -> int:
        """True commits each write, and False never commits implicitly. By default, `isolation_level` decides."""
        return self._rules.autocommit

    @autocommit.setter
    def autocommit(self, mode: int) -> None:
        self._rules.set_autocommit(mode)
        if self._rules.autocommit is True and self.in_transaction:
            self._end("COMMIT")
        self._rules.begin_if_due()

    @property
    def isolation_level(self) -> str | None:
        """None commits each write. With any other explicit level, only changing rows begins a transaction."""
        level = self._rules.level
        return "" if level is ... else level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        self._rules.set_level(level)
        if self._rules.level_asks_for_commit() and self.in_transaction:
            self.commit()

    @property
    def serializable(self) -> bool:
        """Whether a query begins a transaction too, and takes the write lock."""
        return self._rules.serializable

    @serializable.setter
    def serializable(self, is_on: bool) -> None:
        self._rules.serializable = is_on

    @property
    def concurrent(self) -> bool:
        """Whether transactions begin as with BEGIN CONCURRENT, unless they are IMMEDIATE or EXCLUSIVE."""
        return self._transactions.prefers_concurrent

    @concurrent.setter
    def concurrent(self, is_on: bool) -> None:
        self._transactions.prefers_concurrent = is_on

    @property
    def commits_each_write(self) -> bool:
        return self._rules.commits_each_write

    @property
    def in_transaction(self) -> bool:
        return self._session.transaction.is_open

    @property
    def total_changes(self) -> int:
        """The number of rows changed by this connection's statements, including triggers and foreign key actions."""
        self._check_open(any_thread=True)
        return self._transactions.counters.total_changes

    @property
    def is_inherited(self) -> bool:
        """Whether the connection was opened by a parent process and inherited through a fork."""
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

    @exclusive
    def commit(self) -> None:
        """Commit the transaction. After any error except CommitInDoubt, it has been rolled back.

        After an error, each later `commit` raises it again, until `rollback`, a write or a new transaction. With
        `like_sqlite3`, the transaction stays open if a deferred foreign key is violated.
        """
        self._rules.on_commit_or_rollback("COMMIT")

    @exclusive
    def rollback(self) -> None:
        self._rules.on_commit_or_rollback("ROLLBACK")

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
            steps = block_steps.as_savepoint if self.in_transaction else block_steps.as_transaction
            yield from steps(self)

    def _lock_at_next_statement(self) -> None:
        """Make even a query take the write lock next. Begins a transaction if needed, but sends nothing."""
        if not self.in_transaction:
            self._run("BEGIN", ())
        self._transactions.lock_at_next_statement()

    def _abandon(self) -> None:
        """Roll back without sending a request, unless the caller may not use the connection right now."""
        if not self.is_inherited:
            with self._lock:
                if not self._transactions.is_waiting:
                    self._rules.abandon()

    def close(self) -> None:
        """Roll back any uncommitted work and close the connection. A member in this process keeps running."""
        if not self.is_inherited:  # The lock may be held by a thread that did not survive the fork.
            self._check_thread()
            with self._lock:
                was_closed = self._closed
                self._closed = True
                if self._runner.local_read_session is not None:
                    self._runner.local_read_session.close_results()
                if not was_closed and not self._transactions.is_waiting:  # Otherwise `exclusive` rolls back.
                    self._rules.before_rollback()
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
            self._rules.before_rollback()
            self._session.abandon()

    # These methods are called by cursors and blocks.

    @exclusive
    def _run(self, sql: str, parameters: Parameters, *, in_script: bool = False) -> tuple[Result, bool]:
        return self._runner.run(sql, parameters, in_script=in_script)

    @exclusive
    def _run_many(self, sql: str, many: Iterable[Parameters], report: Callable[[Result], None] | None = None) -> int:
        return self._runner.run_many(sql, many, self, report)

    @exclusive
    def _run_script(self, script: str) -> None:
        self._runner.preparer.limits.check_length(script)
        self._rules.before_script()
        self._run_statements(script, lambda sql: self._run(sql, (), in_script=True)[1])

    @exclusive
    def _run_statements(
        self, script: str, run: Callable[[str], bool], report: Callable[[Sequence[int]], None] = lambda _: None
    ) -> None:
        """Run a script as `Runner.run_script` does."""
        self._runner.run_script(script, run, report)

    @exclusive
    def _query(self, sql: str, *values: str) -> Rows:
        """Run an internal query, which bypasses the program's trace callback and factories."""
        return self._transactions.query_without_snapshot(sql, *values)

    def _read_rowid(self, rowid: LastRowid) -> int:
        """Return the value of `lastrowid`. As in sqlite3, any thread may read it."""
        if rowid.tables_with_zero:
            with contextlib.suppress(exceptions.Error, errors.DbAccessorError):
                self._check_open(any_thread=True)
                with self._lock:
                    if not self._transactions.is_waiting:
                        return rowid.read(self._transactions.query_without_snapshot) or 0
        return rowid.nonzero.last_insert_id or 0  # If we cannot check, a real rowid of 0 is the less likely case.

    @exclusive
    def _end(self, verb: str) -> None:
        self._rules.end_transaction(verb)

    def _check_open(self, *, any_thread: bool = False) -> None:
        if self._pid != os.getpid():
            if not self._pid:
                raise exceptions.ProgrammingError("Base Connection.__init__ not called.")
            raise exceptions.ProgrammingError("Cannot operate on a closed database: connect again after a fork.")
        if self._closed:
            raise exceptions.ProgrammingError("Cannot operate on a closed database.")
        if self._thread is not None and not any_thread:
            self._check_thread()

    def _check_thread(self) -> None:
        if self._thread is not None and self._thread != threading.get_ident():
            raise exceptions.ProgrammingError(
                "SQLite objects created in a thread can only be used in that same thread, with check_same_thread"
            )
