"""Logs one warning for a transaction that holds the write lock for long, and for a slow statement outside of one.

The normal path only reads the clock. Code that already wakes up during a transaction or a slow request calls `check`,
so the warning does not wait for the end. A statement's text never leaves its own process's log.
"""

from __future__ import annotations

import contextvars
import itertools
import logging
import time
from typing import NamedTuple

from dbaccessor.sql import sql_text
from dbaccessor.support import background_logs

log = logging.getLogger("dbaccessor.slow")  # The manual documents this logger.

SLOW_SECONDS = 5.0


class Job(NamedTuple):
    """A job whose statements this process runs. `pid` is that of the job's own process."""

    name: str
    pid: int


current_job: contextvars.ContextVar[Job | None] = contextvars.ContextVar("current_job", default=None)
# The jobs' transactions that hold a write lock. Any thread may copy this set, because Python copies a set atomically.
job_transactions: set[Stopwatch] = set()


class Stopwatch:
    """Times one statement, or one transaction from the moment when it has the write lock."""

    __slots__ = ("_holds_lock", "_late_checks", "_started_at", "database", "job", "sql")

    def __init__(self, database: str, sql: str, holds_lock: bool = False) -> None:
        self.database = database
        self.sql = sql
        self.job = current_job.get()
        self._holds_lock = holds_lock
        self._started_at = time.monotonic()
        self._late_checks = itertools.count()  # Unlike a flag, this lets only one of two threads warn.

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._started_at

    def check(self) -> None:
        """Log the warning if it is due. Any thread may call this."""
        if time.monotonic() - self._started_at >= SLOW_SECONDS and not next(self._late_checks):
            self._warn()

    def _warn(self) -> None:
        if self._holds_lock:
            message = "slow transaction %s: it acquired the write lock %.1f s ago, and its latest statement is: %s"
        else:
            message = "slow statement %s: it has run for %.1f s: %s"
        place = f"in database {self.database}"
        if self.job is not None:
            place = f"of job {self.job.name} {place}"
        # A handler may write to the database, so it must neither delay a heartbeat nor run inside a statement.
        background_logs.warn(log, message, place, self.seconds, sql_text.summarize(self.sql) or "(none)")


class SlowLog:
    """Times the work on one connection to the leader. In a write transaction, only the transaction is timed."""

    def __init__(self) -> None:
        self.database = ""
        self._transaction: Stopwatch | None = None
        self._statement: Stopwatch | None = None

    def begin_transaction(self, latest_sql: str) -> None:
        """Record that the connection has acquired the write lock."""
        self._statement = None
        self._transaction = transaction = Stopwatch(self.database, latest_sql, holds_lock=True)
        if transaction.job is not None:
            job_transactions.add(transaction)

    def note_latest(self, sql: str) -> None:
        """Record the program's latest statement in the transaction."""
        if (transaction := self._transaction) is not None:
            transaction.sql = sql

    def end_transaction(self) -> None:
        if (transaction := self._transaction) is not None:
            self._transaction = None
            job_transactions.discard(transaction)
            transaction.check()

    def begin_statement(self, sql: str) -> None:
        if self._transaction is None:
            self._statement = Stopwatch(self.database, sql)

    def end_statement(self) -> None:
        if (statement := self._statement) is not None:
            self._statement = None
            statement.check()

    def check(self) -> None:
        """Log the warning for the current transaction or statement, if it is due. Any thread may call this."""
        if (stopwatch := self._transaction or self._statement) is not None:
            stopwatch.check()
