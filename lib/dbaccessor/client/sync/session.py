"""Runs one caller's statements, and keeps its transaction. `dbaccessor.dbapi` puts PEP 249 on top of this.

A query outside a transaction runs by itself. Any other statement runs in a transaction, which takes the write lock at
its first statement. Only this first statement is confirmed: the later ones see the same state, and what they change is
committed only by a majority.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeVar

from dbaccessor import errors
from dbaccessor.client import last_write, retry
from dbaccessor.client.core.group_commit import Share
from dbaccessor.client.core.journal import Outcome
from dbaccessor.client.core.replay import NO_LOCK, ReplayableTransaction
from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.commit_queue import CommitQueue
from dbaccessor.client.sync.connection import SyncConnection, finish
from dbaccessor.client.sync.route import Limits as Limits
from dbaccessor.client.sync.route import SessionRoute
from dbaccessor.client.sync.wait_queue import Place
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.wire import Value
from dbaccessor.sql.statements import Kind, Statement

_ROLLBACK_SECONDS = 1.0
# A write takes one round trip only if the leader has just answered. Otherwise the leader may have died unnoticed, and a
# BEGIN of its own finds that out without leaving the write in doubt.
_RECENT_SECONDS = 0.1
# A statement waits this long in the commit queue. It then asks for the write lock by itself, and learns what is wrong.
_QUEUE_SECONDS = 1.0
# A thread leaves the queue for the write lock this long before its deadline, so that the leader can say what is wrong.
_LAST_ATTEMPT_SECONDS = 1.5
_INTERRUPTED = "an exception has interrupted one of its statements"

_T = TypeVar("_T")


@dataclass
class _Transaction:
    """A transaction of the program, from `Session.begin` until `commit` or `roll_back`."""

    idle_seconds: float
    work: ReplayableTransaction[SyncConnection] | None = (
        None  # None until its first statement has run, and after it has ended.
    )
    failure: str | None = None  # Why it cannot go on. An exception must not skip this, so each statement sets it first.

    def claims_lock(self, other: SyncConnection) -> bool:
        """Return whether the transaction is lost, and can still be replayed. Any thread may call this."""
        if (work := self.work) is None:
            return False
        if (own := work.connection) is not None:
            is_lost = not own.usable or own.name != other.name
            if not is_lost or time.monotonic() - own.used_at >= self.idle_seconds:
                return False
        return self.work is not None  # It may have ended just now, and have given up its connection for that reason.

    def check_alive(self) -> None:
        """Raise NotReady if the transaction is lost. A later statement must not begin a new one unnoticed."""
        connection = None if self.work is None else self.work.connection
        if (
            connection is not None
            and not connection.usable
            and time.monotonic() - connection.used_at > self.idle_seconds
        ):
            self.failure = f"it was idle for {self.idle_seconds:g} s"
        if self.failure is not None:
            raise errors.NotReady(f"the transaction was rolled back, so call rollback() and repeat it: {self.failure}")


class Session:
    """Not thread-safe. Raises the errors of `dbaccessor.errors`, and passes on any other exception."""

    def __init__(self, client: Client, database: str, limits: Limits, *, foreign_keys: bool) -> None:
        self.foreign_keys = foreign_keys
        """Applies from the next transaction on."""
        self.lock_seconds: float | None = None
        """The wait for the write lock, if that is not `wait_seconds`."""
        self.in_transaction = False
        self._client = client
        self._database = database
        self._limits = limits
        self._route = SessionRoute(client, database, limits)
        self._transaction = _Transaction(limits.idle_seconds)  # The open transaction, or else the last one.

    def begin(self) -> None:
        if self.in_transaction:
            raise errors.Refused("cannot start a transaction within a transaction", code=errors.ERROR)
        self._clean_up()
        self._transaction = _Transaction(self._limits.idle_seconds)
        self.in_transaction = True

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a statement in the transaction. Without a transaction, a write is committed at once."""
        outcome = self._guarded(lambda: self._run(Call(statement, values)))
        if isinstance(outcome, errors.Refused):
            raise outcome
        return outcome

    def commit(self) -> None:
        """End the transaction, if there is one. Of our errors, only Indefinite leaves open whether it is committed."""
        if self.in_transaction:
            self._guarded(self._commit)

    def roll_back(self) -> None:
        """End the transaction, if there is one. Never fails: the node also rolls back when the connection closes."""
        self._guarded(self._roll_back)

    def abandon(self) -> None:
        """End the transaction without a request."""
        self.in_transaction = False
        self._clean_up()

    def spoil(self) -> None:
        """Roll back what the transaction has done, and let its later statements and its commit fail."""
        if self._transaction.work is not None:
            self._transaction.failure = _INTERRUPTED
        self._clean_up()

    def _guarded(self, step: Callable[[], _T]) -> _T:
        """Run `step`, and free the write lock unless the transaction goes on.

        A signal handler may raise within the cleanup too. So that runs a second time, and again before the next step.
        """
        try:
            self._clean_up()
            try:
                return step()
            finally:
                self._clean_up()
        except BaseException:
            self._clean_up()
            raise

    def _clean_up(self) -> None:
        transaction = self._transaction
        if not self.in_transaction or transaction.failure is not None or transaction.work is None:
            transaction.work = None
            self._route.close_borrowed()

    def _run(self, call: Call) -> Outcome:
        if self.in_transaction:
            return self._run_in_transaction(self._transaction, call)
        if call.statement.kind is Kind.READ:
            return self._retry(lambda deadline: self._read(call, deadline), _Retries(self._limits.wait_seconds))
        try:
            return self._write(call)
        finally:
            last_write.note()

    def _commit(self) -> None:
        self.in_transaction = False
        self._transaction.check_alive()
        if (work := self._transaction.work) is not None:
            try:
                finish(work.commit())
            except errors.Refused:
                self._roll_back()
                raise
            finally:
                last_write.note()
            self._transaction.work = None
            work.release()

    def _roll_back(self) -> None:
        self.in_transaction = False
        if (work := self._transaction.work) is not None:
            self._transaction.work = None
            _roll_back(work)

    def _read(self, call: Call, deadline: float) -> Outcome:
        route = self._route
        connection = route.borrow(deadline, writes=False)
        try:
            outcome = finish(
                route.leader_check.run(connection, call, route.statement_deadline(), self._limits.wait_seconds)
            )
        except (errors.NotReady, errors.NotLeader):
            self._client.distrust(connection.name)
            raise
        route.release(connection)
        return outcome

    def _write(self, call: Call) -> Outcome:
        """Commit one statement, if possible together with those of other threads."""
        timeout_seconds = min(_QUEUE_SECONDS, self._limits.wait_seconds, self._lock_seconds())
        outcome = self._commit_queue().commit(call, timeout_seconds, self._begin_group, lambda: self._write_alone(call))
        if isinstance(outcome, Share):
            finish(outcome.settle(self._route))
            outcome = outcome.result()
        return outcome or self._write_alone(call)

    def _commit_queue(self) -> CommitQueue:
        return self._client.commit_queues[self._database, self.foreign_keys, self._limits]

    def _begin_group(self) -> ReplayableTransaction[SyncConnection]:
        work = ReplayableTransaction(self._route, replays=False, foreign_keys=self.foreign_keys)
        self._under_lock(work, lambda _: None)
        return work

    def _write_alone(self, call: Call) -> Outcome:
        # The caller has seen nothing yet, so a lost statement is not replayed, but simply run again.
        work = ReplayableTransaction(self._route, replays=False, foreign_keys=self.foreign_keys)

        def write(connection: SyncConnection) -> Outcome:
            outcome = finish(work.run_first(connection, call, self._limits.wait_seconds))
            if isinstance(outcome, Result):
                finish(work.commit())
                work.release()
            else:
                _roll_back(work)
            return outcome

        return self._write_at_once(work, call) or self._under_lock(work, write)

    def _write_at_once(self, work: ReplayableTransaction[SyncConnection], call: Call) -> Result | None:
        if not call.statement.embeddable or not self._client.lock_queues[self._database].is_empty():
            return None
        if (connection := self._route.borrow_recent(_RECENT_SECONDS)) is None:
            return None
        if self._is_claimed(connection):
            self._route.release(connection)
            return None
        result = finish(work.commit_at_once(connection, call))
        work.release()
        return result

    def _run_in_transaction(self, transaction: _Transaction, call: Call) -> Outcome:
        transaction.check_alive()
        try:
            if transaction.work is None:
                return self._run_first(transaction, call)
            transaction.failure = _INTERRUPTED
            outcome = finish(transaction.work.run(call))
        except errors.DbAccessorError as error:
            if transaction.work is not None:  # Otherwise nothing has happened yet.
                transaction.failure = str(error)
            raise
        transaction.failure = None
        return outcome

    def _run_first(self, transaction: _Transaction, call: Call) -> Outcome:
        """Take the write lock, and run the statement. The transaction has begun once the outcome is confirmed."""
        seconds = self._limits.wait_seconds
        work = ReplayableTransaction(self._route, replays=True, foreign_keys=self.foreign_keys)
        outcome = self._under_lock(work, lambda connection: finish(work.run_first(connection, call, seconds)))
        transaction.failure = _INTERRUPTED
        transaction.work = work
        self._client.lock_claims[self._database] = transaction.claims_lock
        if isinstance(outcome, errors.Refused):
            goes_on = finish(work.persist(lambda connection: connection.is_in_transaction(deadline_seconds=seconds)))
            if not goes_on:
                raise outcome
        transaction.failure = None
        return outcome

    def _under_lock(self, work: ReplayableTransaction[SyncConnection], step: Callable[[SyncConnection], _T]) -> _T:
        """Take the write lock, and run `step`. Repeat both after each error that says that nothing was done.

        Only the first thread of the queue asks the leader. The leader has a queue too, but it sends a waiter away after
        a second, and that one would then lose its place.
        """
        queue = self._client.lock_queues[self._database]
        timeout_seconds = min(self._limits.wait_seconds, self._lock_seconds()) - _LAST_ATTEMPT_SECONDS
        last_attempt_at = time.monotonic() + timeout_seconds
        retries = _Retries(self._limits.wait_seconds, self._lock_seconds())

        def lock(place: Place) -> SyncConnection:
            queue.wait(place, last_attempt_at - time.monotonic())
            retries.resume()
            return self._retry(lambda deadline: self._lock(work, deadline), retries)

        while True:
            connection = queue.join(lock)
            try:
                return step(connection)
            except errors.LATER as error:
                work.release(close=True)
                if work.retries_exhausted or not retries.pause_after(error):
                    raise

    def _lock(self, work: ReplayableTransaction[SyncConnection], deadline: float) -> SyncConnection:
        """Begin the transaction, unless this process has lost one: a write before its replay may fail that."""
        connection = finish(work.begin(deadline))
        if self._is_claimed(connection):
            finish(work.roll_back())
            raise errors.NotReady(f"{NO_LOCK}: database is locked by a transaction of this process", code=errors.BUSY)
        return connection

    def _is_claimed(self, connection: SyncConnection) -> bool:
        claims = self._client.lock_claims.get(self._database)
        return claims is not None and claims(connection)

    def _retry(self, attempt: Callable[[float], _T], retries: _Retries) -> _T:
        """Call `attempt` with the deadline, and again after each error that says that nothing was done."""
        while True:
            try:
                return attempt(retries.deadline)
            except errors.LATER as error:
                self._route.close_borrowed()
                if not retries.pause_after(error):
                    raise

    def _lock_seconds(self) -> float:
        return self._limits.wait_seconds if self.lock_seconds is None else self.lock_seconds


class _Retries:
    """The deadlines and pauses of one call. `deadline` ends its wait for a leader."""

    def __init__(self, wait_seconds: float, lock_seconds: float = 0) -> None:
        self.deadline = time.monotonic() + wait_seconds
        self._lock_deadline = time.monotonic() + lock_seconds
        self._wait_seconds = wait_seconds
        self._pauses: Iterator[float] | None = None

    def resume(self) -> None:
        """Count the time in the queue as a wait for the write lock, and not for a leader."""
        if self._pauses is None:
            self.deadline = max(self.deadline, min(time.monotonic() + self._wait_seconds, self._lock_deadline))

    def pause_after(self, error: errors.DbAccessorError) -> bool:
        """Wait until the next attempt is due. Return False at once if there is none."""
        if error.code == errors.NOT_RESENT:
            return False
        self._pauses = self._pauses or retry.pauses()
        pause = next(self._pauses)
        is_locked = error.code == errors.BUSY and NO_LOCK in str(error)
        if time.monotonic() + pause >= (self._lock_deadline if is_locked else self.deadline):
            return False
        if is_locked:  # The leader has answered.
            self.deadline = time.monotonic() + self._wait_seconds
        time.sleep(pause)
        return True


def _roll_back(work: ReplayableTransaction[SyncConnection]) -> None:
    """Keep the connection for the next caller if it answers a ROLLBACK. Otherwise `Session._clean_up` closes it."""
    if work.connection is not None and work.connection.usable:
        with contextlib.suppress(errors.DbAccessorError):
            finish(work.connection.execute("ROLLBACK", deadline_seconds=_ROLLBACK_SECONDS))
            work.release()
