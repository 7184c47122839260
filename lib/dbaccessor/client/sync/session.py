"""Runs one caller's statements, and keeps its transaction. `dbaccessor.dbapi` puts PEP 249 on top of this.

A query outside a transaction runs on its own. Any other statement runs in a transaction, which takes the write lock at
its first statement. Only that first statement is confirmed, because later ones see the same state, and their changes
need a majority to commit. A deferred transaction takes the lock at its first write, and reads from a `snapshot` until
then. A concurrent transaction runs without the lock.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine
from typing import Any

from dbaccessor import errors
from dbaccessor.client import last_write, stalls
from dbaccessor.client.core.concurrent import ConcurrentTransaction
from dbaccessor.client.core.journal import Journal, Outcome
from dbaccessor.client.core.replay import NO_LOCK, ReplayableTransaction
from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.connection import SyncConnection, run_blocking
from dbaccessor.client.sync.route import BlockingRetries, SessionRoute
from dbaccessor.client.sync.route import Limits as Limits
from dbaccessor.client.sync.snapshot import LAST_COMMIT, Snapshot
from dbaccessor.client.sync.transaction import SyncTransaction
from dbaccessor.client.sync.writer import ROLLBACK_SECONDS, Writer
from dbaccessor.client.transaction_state import Policy, savepoints_after
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import NOTHING, Series, SeriesResult
from dbaccessor.dqlite.protocol.wire import Value
from dbaccessor.sql.statements import Kind, Statement

_INTERRUPTED = "an exception interrupted one of its statements"
# The leader's proxy assumes that every COMMIT releases the write lock. This empty statement tells it otherwise.
_STILL_LOCKS = wire.Request(wire.RequestType.EXEC_SQL, (0, ""), header_flag=wire.LOCKS)


class Session:
    """Runs one connection's statements on the leader, and holds its transaction. Not thread-safe.

    It raises the errors of `dbaccessor.errors`, and passes on any other exception.
    """

    def __init__(self, client: Client, database: str, limits: Limits, *, foreign_keys: bool) -> None:
        self.foreign_keys = foreign_keys
        """Applies from the next transaction on."""
        self.lock_seconds: float | None = None
        """The write lock timeout, if it differs from `wait_seconds`."""
        self.policy = Policy()
        self.transaction = SyncTransaction(is_open=False, idle_seconds=limits.idle_seconds)
        """The open transaction, or else the last one."""
        self._client = client
        self._database = database
        self._limits = limits
        self._route = SessionRoute(client, database, limits)
        self._snapshot: Snapshot | None = None

    def begin(self) -> None:
        if self.transaction.is_open:
            raise errors.Refused("cannot start a transaction within a transaction", code=errors.ERROR)
        self._clean_up()
        self.transaction = SyncTransaction(
            is_open=True, is_deferred=self.policy.defers, idle_seconds=self._limits.idle_seconds
        )

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        """Run a statement in the transaction. Without a transaction, a write is committed immediately."""
        outcome = self._guarded(self._run, statement, values)
        if isinstance(outcome, errors.Refused):
            raise outcome
        return outcome

    def accepts_series(self, step_count: int) -> bool:
        replayable = self.transaction.replayable
        return replayable is not None and replayable.accepts_series(step_count)

    def run_series(self, series: Series) -> SeriesResult:
        """Run the leading steps of a series, after the transaction's first write."""
        return self._guarded(self._run_series, series)

    def commit(self) -> None:
        """Commit the transaction, if there is one. Of our errors, only Indefinite leaves the outcome unknown."""
        if self.transaction.is_open:
            self._guarded(self._commit)

    def roll_back(self) -> None:
        """End the transaction, if there is one. Never fails: the node also rolls back when the connection closes."""
        self._guarded(self._roll_back)

    def abandon(self) -> None:
        """End the transaction without a request."""
        self.transaction.is_open = False
        self._clean_up()

    def abort_transaction(self) -> None:
        """Roll back what the transaction has done, and let its later statements and its commit fail."""
        if self.transaction.replayable is not None or self.policy.defers:
            self.transaction.failure = _INTERRUPTED
        self._clean_up()

    def _guarded[*Arguments, T](self, step: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
        """Run `step`, and release the write lock unless the transaction is still open.

        A signal handler may also raise during the cleanup, so the cleanup runs a second time, and again before the next
        step.
        """
        began_at = time.monotonic()
        try:
            self._clean_up()
            try:
                return step(*arguments)
            finally:
                self._clean_up()
        except BaseException as error:
            self._clean_up()
            stalls.annotate(error, self._client.connector)
            is_not_resent = isinstance(error, errors.NotReady) and error.code == errors.NOT_RESENT
            if is_not_resent and time.monotonic() - began_at >= (seconds := self._limits.statement_seconds):
                error.args = (f"{error}: the statement exceeded statement_seconds ({seconds:g} s)",)
            raise

    def _clean_up(self) -> None:
        transaction = self.transaction
        if not transaction.is_open or transaction.failure is not None or transaction.replayable is None:
            transaction.replayable = None
            self._route.close_borrowed()
        if self._snapshot is not None and (not transaction.is_open or transaction.failure is not None):
            self._snapshot.close()
            self._snapshot = None

    def _run(self, statement: Statement, values: tuple[Value, ...]) -> Outcome:
        call = Call(statement, values)
        if self.transaction.is_open:
            return self._run_in_transaction(self.transaction, call)
        if statement.kind is Kind.READ:
            return self._read_alone(call)
        if self.policy.fails_fast:
            self._check_lock(self.lock_seconds)
        try:
            return run_blocking(Writer(self._route, self.foreign_keys, self.lock_seconds).autocommit(call))
        finally:
            last_write.note()

    def _commit(self) -> None:
        self.transaction.is_open = False
        self._end_snapshot()
        self.transaction.check_alive()
        if (replayable := self.transaction.replayable) is not None:
            try:
                run_blocking(replayable.commit())
            except errors.Refused as error:
                if (
                    self.policy.keeps_refused_commit
                    and error.code == errors.FOREIGN_KEY
                    and self._keep_lock(replayable)
                ):
                    self.transaction.is_open = True
                else:
                    self._roll_back()
                raise
            finally:
                last_write.note()
            self.transaction.replayable = None
            replayable.release()

    def _keep_lock(self, replayable: ReplayableTransaction[SyncConnection]) -> bool:
        """Return whether the transaction is still open after its COMMIT was rejected."""
        if (connection := replayable.connection) is None:
            return False
        try:
            run_blocking(connection.ask(_STILL_LOCKS, wire.Result, self._limits.wait_seconds))
            return run_blocking(connection.is_in_transaction(deadline_seconds=self._limits.wait_seconds))
        except errors.DbAccessorError:
            connection.close()
            # The program expects an open transaction, so its next statement must replay the transaction, or fail.
            return True

    def _end_snapshot(self) -> None:
        if self._snapshot is not None:
            run_blocking(self._snapshot.end())

    def _roll_back(self) -> None:
        self.transaction.is_open = False
        self._end_snapshot()
        if (replayable := self.transaction.replayable) is not None:
            self.transaction.replayable = None
            run_blocking(replayable.roll_back(ROLLBACK_SECONDS))

    def _read_alone(self, call: Call) -> Outcome:
        retries = BlockingRetries(time.monotonic() + self._limits.wait_seconds, retry_on=errors.LATER)
        return run_blocking(retries.run(self._read, call, retries.deadline))

    async def _read(self, call: Call, deadline: float) -> Outcome:
        """Make one attempt at a confirmed query outside a transaction."""
        route = self._route
        connection = route.borrow(deadline, writes=False)
        try:
            outcome = await route.leader_check.run(
                connection, call, route.statement_deadline(), self._limits.wait_seconds
            )
        except (errors.NotReady, errors.NotLeader):
            self._client.discard_connections_to(connection.name)
            route.close_borrowed()
            raise
        route.release(connection)
        return outcome

    def _run_in_transaction(self, transaction: SyncTransaction, call: Call) -> Outcome:
        transaction.check_alive()
        if transaction.replayable is None and transaction.is_concurrent:
            transaction.is_concurrent = transaction.admit_concurrent()
        if transaction.replayable is None and self.policy.defers and not transaction.is_concurrent:
            if transaction.is_deferred and not transaction.expects_write and call.statement.kind is not Kind.WRITE:
                return self._run_without_lock(transaction, call)
            self._upgrade_to_write_lock(transaction)
        try:
            if transaction.replayable is None:
                return self._run_first(transaction, call)
            transaction.failure = _INTERRUPTED
            outcome = run_blocking(transaction.replayable.run(call))
        except errors.DbAccessorError as error:
            if transaction.replayable is not None:  # Otherwise nothing has happened yet.
                self._note_failure(transaction, error)
            elif transaction.is_implicit and error.code == errors.READONLY:
                transaction.is_open = False  # Its queries would need the lock too.
            raise
        transaction.failure = None
        return outcome

    def _run_series(self, series: Series) -> SeriesResult:
        transaction = self.transaction
        if transaction.replayable is None:  # It has ended, or has failed.
            return NOTHING
        transaction.check_alive()
        try:
            transaction.failure = _INTERRUPTED
            result = run_blocking(transaction.replayable.run_series(series))
        except errors.DbAccessorError as error:
            self._note_failure(transaction, error)
            raise
        if result.error is not None and result.ends_transaction:
            self._note_failure(transaction, result.error)
        else:
            transaction.failure = None
        return result

    def _continue_with[*Arguments, T](
        self, step: Callable[[*Arguments], Coroutine[Any, Any, T]], *arguments: *Arguments
    ) -> T:
        """Run a step of the transaction that holds the write lock. Any exception ends the transaction."""
        transaction = self.transaction
        transaction.check_alive()
        try:
            transaction.failure = _INTERRUPTED
            result = run_blocking(step(*arguments))
        except errors.DbAccessorError as error:
            self._note_failure(transaction, error)
            raise
        transaction.failure = None
        return result

    def _note_failure(self, transaction: SyncTransaction, error: errors.DbAccessorError) -> None:
        transaction.failure = str(error)
        transaction.is_rejected = isinstance(error, errors.Refused) and not isinstance(error, errors.LATER)
        if self.policy.ends_at_or_rollback and isinstance(error, errors.ConstraintFailed) and transaction.holds_lock():
            self._roll_back()  # SQLite itself has ended the transaction, as OR ROLLBACK asks.

    def _run_without_lock(self, transaction: SyncTransaction, call: Call) -> Outcome:
        """Run a query or savepoint statement before the first write of a deferred transaction."""
        if call.statement.kind is Kind.SAVEPOINT:
            transaction.unsent_savepoints = savepoints_after(transaction.unsent_savepoints, call.statement)
            return Result(None, 0)
        if not call.statement.uses_schema:
            return self._read_alone(call)
        if self._snapshot is None:
            self._snapshot = Snapshot(SessionRoute(self._client, self._database, self._limits))
        return run_blocking(self._snapshot.run(call))

    def _upgrade_to_write_lock(self, transaction: SyncTransaction) -> None:
        """Take the write lock, and carry over any reads and savepoints that the transaction made without it.

        After an error, the transaction is unchanged.
        """
        snapshot = self._snapshot if self._snapshot is not None and self._snapshot.has_read else None
        # As in SQLite, a transaction that has read does not wait, because the other writer will invalidate its
        # snapshot.
        lock_seconds = self.lock_seconds if snapshot is None else 0
        self._check_lock(lock_seconds)
        if snapshot is None and not transaction.unsent_savepoints:
            return
        replayable = self._make_replayable()
        last_commit = run_blocking(
            Writer(self._route, self.foreign_keys, lock_seconds).begin_with(replayable, LAST_COMMIT)
        )
        try:
            replayable.adopt_journal(Journal())
            if snapshot is not None:
                run_blocking(snapshot.hand_over(replayable, last_commit))
            for savepoint in transaction.unsent_savepoints:
                if isinstance(outcome := run_blocking(replayable.run(Call(savepoint, ()))), errors.Refused):
                    raise outcome
        except errors.DbAccessorError:
            run_blocking(replayable.roll_back(ROLLBACK_SECONDS))
            raise
        transaction.replayable = replayable
        self._client.lock_holders[self._database] = transaction

    def _make_replayable(self) -> ReplayableTransaction[SyncConnection]:
        """Return the object that will run the open transaction's statements once it has the write lock."""
        return ReplayableTransaction(self._route, replays=True, foreign_keys=self.foreign_keys)

    def _make_concurrent(self) -> ReplayableTransaction[SyncConnection]:
        return ConcurrentTransaction(
            self._route, replays=True, foreign_keys=self.foreign_keys, lock_seconds=self.lock_seconds
        )

    def _check_lock(self, lock_seconds: float | None) -> None:
        """Fail a no-wait write immediately if this process holds the lock. The leader would make it wait a second."""
        if lock_seconds == 0 and (holder := self._client.lock_holders.get(self._database)) and holder.holds_lock():
            raise errors.NotReady(
                f"{NO_LOCK}: database is locked by another transaction in this process", code=errors.BUSY
            )

    def _run_first(self, transaction: SyncTransaction, call: Call) -> Outcome:
        """Take the write lock, and run the statement. The transaction has begun once the outcome is confirmed."""
        replayable = self._make_concurrent() if transaction.is_concurrent else self._make_replayable()
        replayable.first_call = call
        outcome = run_blocking(Writer(self._route, self.foreign_keys, self.lock_seconds).begin_with(replayable, call))
        transaction.failure = _INTERRUPTED
        transaction.replayable = replayable
        if not replayable.is_concurrent:
            self._client.lock_holders[self._database] = transaction
        if isinstance(outcome, errors.Refused):
            is_open = run_blocking(
                replayable.run_with_replay(SyncConnection.is_in_transaction, deadline_seconds=self._limits.wait_seconds)
            )
            if not is_open:
                raise outcome
        transaction.failure = None
        return outcome
