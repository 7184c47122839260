"""Runs successive transactions on one database of the replica, without modifying its files.

If a statement might have a different outcome on the leader, it raises sqlite3.Error as if it had failed. The overlay
may then contain some of its changes, so the caller must end the local transaction and continue on the leader.
"""

from __future__ import annotations

import math
import sqlite3
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.core.journal import Outcome
from dbaccessor.client.local_reads import sqlite_errors
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import Definitions, Part, PartWithInvalidText, RowsWithValidText
from dbaccessor.client.local_transactions import engine_overlay
from dbaccessor.client.local_transactions.engine_overlay import EngineOverlay
from dbaccessor.client.local_transactions.leader_requests import Effect, Grant
from dbaccessor.dqlite import udf_loader
from dbaccessor.dqlite.protocol import pipeline, wire
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import INDIRECT_SHIFT, NO_ROWS, Result
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.support import interruptions

# These limits are far below any that a leader can have, so whatever succeeds here also succeeds there. A statement that
# approaches a limit runs on the leader, which reports the error immediately instead of at COMMIT.
MAX_CHANGED_PAGES: Final = 1000  # `PRAGMA cache_spill` would read a multiple of 256 as OFF.
MAX_CPU_SECONDS: Final = 0.1  # For each query, and for the writes that one request carries.
_MAX_VALUE_BYTES: Final = 1 << 20
_MAX_EXPRESSION_DEPTH: Final = 200
_MAX_TRIGGER_DEPTH: Final = 32
_MAX_ROWS: Final = 10_000
_MARK_PAGES: Final = 16  # This many pages must stay free for the commit mark.
_DEFAULT_LIMIT: Final = -1
_YIELD_SECONDS: Final = 0.01

_SETTINGS: Final = (
    "PRAGMA journal_mode = MEMORY",
    f"PRAGMA cache_spill = {MAX_CHANGED_PAGES}",  # The overlay refuses to spill.
    "PRAGMA secure_delete = FAST",  # Otherwise, each freed page would count as changed.
)
_CALLS_HOST: Final = "a statement uses a function or collation that is not built into SQLite"
_WITHOUT_CLOCK: Final = "the leader's clock was recently out of sync"
_OBSTACLES: Final = {
    engine_overlay.DEPENDS_ON_CONNECTION: "a statement or its schema depends on connection state",
    engine_overlay.DEPENDS_ON_HOST: _CALLS_HOST,
    engine_overlay.DEPENDS_ON_MODULE: "a write uses a virtual table module other than FTS5",
}


class OtherEstimates(sqlite3.NotSupportedError):
    """The overlay and the leader's connection have loaded different statistics, and might choose different plans."""


def obstacle_in(statement: Statement) -> str | None:
    """Return why the statement must run on the leader, judging by its text alone, or None."""
    is_query = statement.verb in ("SELECT", "VALUES")
    if not is_query and not statement.counts_rows and statement.kind is not Kind.SAVEPOINT:
        return f"{statement.verb} runs on the leader"
    return None


class _TransactionGuard(Guard):
    """A Guard that also permits transactions, and aborts statements that must run on the leader."""

    def __init__(self) -> None:
        super().__init__()
        self.cpu_deadline = math.inf
        self.may_call_python = True

    def before_call(self) -> None:
        if not self.may_call_python:
            raise sqlite3.NotSupportedError(_CALLS_HOST)
        super().before_call()

    def check_time(self) -> None:
        if time.thread_time() > self.cpu_deadline:
            raise sqlite3.NotSupportedError(f"its statements take more than {MAX_CPU_SECONDS:g} s")
        super().check_time()

    def _allows(self, action: int, first: str | None, second: str | None) -> bool:
        is_control = action in (sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT)
        # The triggers of a watch call this function, and the leader has the same build.
        checks_build = second == "sqlite_compileoption_used"
        if not (is_control or checks_build) and not super()._allows(action, first, second):
            raise sqlite3.NotSupportedError("a statement depends on connection state or on the database file")
        return True


class Overlay:
    """A connection for the transactions on one database of the replica. Its methods raise sqlite3.Error.

    After any other exception except DbAccessorError, only `close` may be called. Only one thread may use an overlay at
    a time, but another may call `close_unless_busy`.
    """

    def __init__(self, path: Path) -> None:
        self.is_open = True
        # On Python 3.14, a signal handler's exception can leave `with` without releasing the lock
        # (https://github.com/python/cpython/issues/148874). The same thread must still be able to call `close`.
        self._busy = threading.RLock()
        self._guard = _TransactionGuard()
        self._definitions: Definitions = ()
        self._foreign_keys: bool | None = None
        self._yield_at = 0.0
        self._estimates: int | None = None
        self._cpu_seconds_left = 0.0
        self._sqlite = EngineOverlay(path, self._guard)
        self._state = self._sqlite.state
        self._recording = self._state.recording
        try:
            for setting in _SETTINGS:
                self._sqlite.query(setting)
            udf_loader.define_on(self._sqlite)
        except BaseException:
            self.close()
            raise

    @property
    def effect(self) -> Effect:
        """The effect of the last write. The digest covers changes since the transaction began, or since `note_sent`."""
        state = self._state
        if state.is_undone:
            return Effect(state.changes.digest, is_undone=True, rowid=state.last_rowid if state.has_set_rowid else None)
        return Effect(state.changes.digest, bytes(memoryview(self._recording.data)[: self._recording.size]))

    @property
    def latest_time(self) -> int:
        """The latest of the leader's times that the transaction has used, in microseconds since 1970, or 0."""
        return int(self._recording.latest_time)

    @property
    def violates_deferred_keys(self) -> bool:
        return bool(self._state.violates_deferred_keys)

    @property
    def is_in_transaction(self) -> bool:
        """False if an error of the last statement has ended the transaction."""
        return bool(self._state.is_open)

    @property
    def is_between_statements(self) -> bool:
        # An RLock has no `locked` before Python 3.14.
        if self._busy._is_owned() or not self._busy.acquire(blocking=False):  # type: ignore[attr-defined]
            return False
        self._busy.release()
        return True

    def close(self) -> None:
        with self._busy:
            self._sqlite.close()
            self.is_open = False

    def close_unless_busy(self) -> None:
        """End a transaction that the program has left open, because it would prevent truncating the replica's log."""
        if self._busy.acquire(blocking=False):  # The heartbeat thread calls this, and no signal interrupts that.
            self._sqlite.close()
            self.is_open = False
            self._busy.release()

    def begin(self, grant: Grant, *, foreign_keys: bool) -> None:
        """Begin a transaction on the replica's current state, which must match `grant`."""
        with self._busy:
            self._begin(grant, foreign_keys=foreign_keys)
        if self._state.build != grant.build:
            raise sqlite3.NotSupportedError("the leader runs a different engine version")
        if self._state.estimates != grant.estimates:
            raise OtherEstimates("the leader's query planner has different statistics")

    def run(self, call: Call) -> Outcome:
        """Return the outcome that the leader would give. Call `obstacle_in` first. Also raises DbAccessorError."""
        self._let_others_run()
        with self._busy:
            return self._run(call)

    def run_with(
        self, definitions: Definitions, query: Call, timeout_seconds: float, is_cancelled: Callable[[], bool]
    ) -> Result:
        """Run a query that uses the program's definitions, and so cannot go to the leader. Also raises DbAccessorError.

        After an error, the transaction is still open if `is_in_transaction`. SQLite calls `is_cancelled` periodically.
        """
        self._let_others_run()
        with self._busy:
            for define in definitions:
                if define not in self._definitions:
                    self._definitions += (define,)
                    define(self._sqlite)
            self._guard.may_call_python = True
            self._guard.deadline = time.monotonic() + timeout_seconds
            self._guard.is_cancelled = is_cancelled
            self._set_limits(_DEFAULT_LIMIT, _DEFAULT_LIMIT, _DEFAULT_LIMIT)
            try:
                rows, columns = self._sqlite.run_whole(query.sql, query.params, max_rows=0)
            finally:
                self._guard.deadline = math.inf
                self._guard.is_cancelled = None
                self._sqlite.end()
            return self._make_result(query.statement, rows, columns)

    def note_sent(self) -> None:
        """Record that the leader has run all writes so far."""
        self._state.changes.digest = 0
        self._cpu_seconds_left = MAX_CPU_SECONDS

    def end(self) -> bool:
        """Discard the transaction. Return whether another connection of the program can use this overlay."""
        if self._definitions:
            return False
        with self._busy:
            self._sqlite.end()
            self._sqlite.query("ROLLBACK")
        return True

    def _begin(self, grant: Grant, *, foreign_keys: bool) -> None:
        self._guard.allows_all = True
        if self._foreign_keys != foreign_keys:
            self._sqlite.query(f"PRAGMA foreign_keys = {foreign_keys:d}")
            self._foreign_keys = foreign_keys
        self._sqlite.query("BEGIN IMMEDIATE")
        self._sqlite.query(pipeline.REFRESH_SQL)
        self._limit_size(grant.max_pages - _MARK_PAGES)
        self._sqlite.note_begin()
        self._recording.has_leaders_clock = grant.clock_offset is not None
        self._recording.clock_offset = grant.clock_offset or 0
        if self._state.estimates != self._estimates:  # They include the schema's version.
            self._sqlite.authorize()  # This also discards the cached statements that open no table.
            self._estimates = self._state.estimates
        self._guard.allows_all = False
        self._cpu_seconds_left = MAX_CPU_SECONDS

    def _run(self, call: Call) -> Outcome:
        is_query = call.statement.kind is Kind.READ
        # A query may use the functions of frameworks, as a local read does. But the leader lacks the program's own.
        may_call_python = is_query and not self._definitions
        began_at = time.thread_time()
        self._guard.cpu_deadline = began_at + (MAX_CPU_SECONDS if is_query else self._cpu_seconds_left)
        self._guard.may_call_python = may_call_python
        self._set_limits(_MAX_VALUE_BYTES, _MAX_EXPRESSION_DEPTH, _MAX_TRIGGER_DEPTH)
        try:
            rows, columns = self._sqlite.run_whole(call.sql, call.params, _MAX_ROWS)
            if not is_query:
                self._guard.check_time()
                self._cpu_seconds_left -= time.thread_time() - began_at
        except sqlite3.OperationalError as error:
            interruptions.reraise_if_from_signal(error)
            refusal = sqlite_errors.to_client_error(error)
            if not (self._state.is_undone and isinstance(refusal, errors.ConstraintFailed)):
                raise
            self._check_repeatable(is_query=is_query, may_call_python=may_call_python)
            return refusal
        finally:
            self._guard.cpu_deadline = math.inf
        self._check_repeatable(is_query=is_query, may_call_python=may_call_python)
        if isinstance(rows, PartWithInvalidText):
            raise sqlite3.NotSupportedError("only the leader can return this statement's result")
        return self._make_result(call.statement, rows, columns)

    def _let_others_run(self) -> None:
        """Yield under gevent, where fast statements would otherwise starve the heartbeat that keeps the lock."""
        if time.monotonic() >= self._yield_at:
            self._guard.note_progress()
            self._yield_at = time.monotonic() + _YIELD_SECONDS

    def _limit_size(self, max_pages: int) -> None:
        # SQLite increases a limit that is below the database's current size.
        if self._sqlite.query(f"PRAGMA max_page_count = {max(1, max_pages)}")[0][0] > max_pages:
            raise sqlite3.NotSupportedError("the database is nearly full")

    def _set_limits(self, value_bytes: int, expression_depth: int, trigger_depth: int) -> None:
        self._state.max_value_bytes = value_bytes
        self._state.max_expression_depth = expression_depth
        self._state.max_trigger_depth = trigger_depth

    def _check_repeatable(self, *, is_query: bool, may_call_python: bool) -> None:
        """Raise NotSupportedError unless the last statement would have done the same on the leader."""
        if self._state.dependencies:
            self._check_dependencies(may_call_python=may_call_python)
        if self._recording.used:
            self._check_inputs(is_query=is_query)
        if self._state.changes.has_random_rowid:
            raise sqlite3.NotSupportedError("a table has reached the maximum rowid, so SQLite picks new ones at random")

    def _check_inputs(self, *, is_query: bool) -> None:
        if self._recording.used & engine_overlay.USES_TIME_ZONE:
            raise sqlite3.NotSupportedError("a statement uses the time zone, through 'localtime' or 'utc'")
        if not self._recording.has_leaders_clock:
            raise sqlite3.NotSupportedError(f"a statement uses the current time or random values, and {_WITHOUT_CLOCK}")
        if not is_query and self._recording.size > (limit := engine_overlay.MAX_RECORDED_BYTES):
            raise sqlite3.NotSupportedError(f"a write generates more than {limit >> 10} KiB of random bytes")

    def _check_dependencies(self, *, may_call_python: bool) -> None:
        dependencies = self._state.dependencies
        if may_call_python:
            dependencies &= ~engine_overlay.DEPENDS_ON_HOST
        for dependency, obstacle in _OBSTACLES.items():
            if dependencies & dependency:
                raise sqlite3.NotSupportedError(obstacle)

    def _make_result(self, statement: Statement, rows: Part, columns: tuple[str, ...]) -> Result:
        returned = NO_ROWS
        if columns:
            rows_class = Rows if isinstance(rows, PartWithInvalidText) else RowsWithValidText
            returned = rows_class(columns, tuple(rows))
        state = self._state
        indirect_changes = max(0, state.total_changes - state.changed_rows)
        row_count = state.changed_rows | indirect_changes << INDIRECT_SHIFT
        result = Result.of(statement, wire.Result(state.last_rowid, row_count), returned)
        return result._with_types(self._sqlite.declared_types()) if statement.wants_types else result
