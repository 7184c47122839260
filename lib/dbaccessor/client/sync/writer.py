"""Acquires the write lock for a session's statement, taking turns with the other threads of the process.

The coroutines in this module block instead of suspending. The session runs them with `run_blocking`, and cleans up
after any exception.
"""

from __future__ import annotations

import time

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core import sharing, vacuum
from dbaccessor.client.core.journal import Outcome
from dbaccessor.client.core.replay import NO_LOCK, ReplayableTransaction
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.route import BlockingRetries, LockNotGranted, SessionRoute
from dbaccessor.client.sync.wait_queue import Place, WaitQueue
from dbaccessor.client.write_window import ExtraConnectionRefused
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result

ROLLBACK_SECONDS = 1.0
# A write is sent directly only if the leader has responded this recently. Otherwise the leader may have died unnoticed,
# and another request must detect that first, so that the write is not left in doubt.
_RECENT_SECONDS = 0.1
# A thread leaves the write lock queue this long before its deadline, so that the leader can report what is wrong.
_LAST_ATTEMPT_SECONDS = 1.5

type _Replayable = ReplayableTransaction[SyncConnection]


class Writer:
    """Runs one statement that needs the write lock, with the session's current settings."""

    def __init__(self, route: SessionRoute, foreign_keys: bool, lock_seconds: float | None) -> None:
        self._route = route
        self._foreign_keys = foreign_keys
        self._wait_seconds = route.limits.wait_seconds
        self._lock_seconds = self._wait_seconds if lock_seconds is None else lock_seconds
        self._lock_queue = route.client.lock_queues[route.database]
        self._losses = retry.Losses()

    async def begin_with(self, replayable: _Replayable, call: Call) -> Outcome:
        """Begin the transaction with this statement, and return the statement's confirmed outcome."""
        retries = self._retries(replayable)
        return await retries.run(self._run_under_lock, replayable, retries, call)

    async def autocommit(self, call: Call) -> Outcome:
        """Commit one statement, if possible in one round trip."""
        # The caller has seen nothing yet, so a lost statement is simply rerun instead of replayed.
        replayable = ReplayableTransaction(self._route, replays=False, foreign_keys=self._foreign_keys)
        if call.statement.verb == "VACUUM":
            retries = self._retries(replayable)
            await retries.run(lambda: vacuum.attempt(self._route, self._route.database, retries.deadline))
            return Result(None, 0)
        if call.statement.counts_rows and (result := await self._commit_in_turn(replayable, call)):
            return result
        retries = self._retries(replayable)
        return await retries.run(self._commit_in_steps, replayable, retries, call)

    def _retries(self, replayable: _Replayable) -> _LockRetries:
        retries = _LockRetries(replayable, self._wait_seconds, self._lock_seconds)
        retries.losses = self._losses
        return retries

    async def _commit_in_turn(self, replayable: _Replayable, call: Call) -> Result | None:
        """Commit once few other threads have a write in flight, because each such write needs a connection."""
        queue = self._route.client.autocommit_queues[self._route.database]
        retries = self._retries(replayable)
        place = Place()

        async def attempt() -> Result | None:
            if (
                replayable.has_lost_commit
            ):  # If it is lost again, a full transaction can tell whether size is the cause.
                return None
            return await self._commit_in_one_request(
                replayable, retries, call, self._borrow_in_turn(queue, place, retries)
            )

        try:
            with place.occupied:
                queue.join(place)
                return await retries.run(attempt)
        finally:
            queue.wake_first()

    def _borrow_in_turn(self, queue: WaitQueue, place: Place, retries: _LockRetries) -> SyncConnection:
        retries.wait_in(queue, place)
        try:
            return self._route.borrow(retries.deadline, writes=True, is_extra=not queue.has_only_turn(place))
        except ExtraConnectionRefused:
            retries.wait_in(queue, place)  # Only the first thread has its turn now.
        return self._route.borrow(retries.deadline, writes=True)

    async def _commit_in_one_request(
        self, replayable: _Replayable, retries: _LockRetries, call: Call, connection: SyncConnection
    ) -> Result | None:
        """Try to commit in one round trip. None means that nothing was done."""
        is_recent = time.monotonic() - connection.used_at < _RECENT_SECONDS
        result = None
        if self._route.is_reserved_for_replay(connection):
            self._route.release(connection)
        elif sharing.is_possible(connection, call.statement):
            seconds = sharing.LOCK_WAIT_SECONDS + self._route.limits.statement_seconds
            result = await replayable.commit_shared(
                connection,
                call,
                deadline=retries.deadline,
                answer_seconds=seconds,
                is_recent=is_recent,
                has_quorum=self._route.has_quorum,
            )
        else:
            self._route.release(connection)
        return result

    async def _commit_in_steps(self, replayable: _Replayable, retries: _LockRetries, call: Call) -> Outcome:
        outcome = await self._run_under_lock(replayable, retries, call)
        if isinstance(outcome, errors.Refused):
            await replayable.roll_back(ROLLBACK_SECONDS)
            return outcome
        try:
            await replayable.commit()
        except errors.LATER:
            replayable.release(close=True)
            raise
        replayable.release()
        return outcome

    async def _run_under_lock(self, replayable: _Replayable, retries: _LockRetries, call: Call) -> Outcome:
        connection = await self._lock(replayable, retries)
        try:
            return await replayable.run_first(connection, call, self._wait_seconds)
        except errors.LATER:
            replayable.release(close=True)
            raise

    async def _lock(self, replayable: _Replayable, retries: _LockRetries) -> SyncConnection:
        """Wait for the write lock, and return the connection that has it.

        Only the first thread in the queue asks the leader. The leader has its own queue, but it rejects a waiter after
        a second, and the waiter would then lose its place.
        """
        if not replayable.begins_with_lock:
            return await replayable.begin(retries.lock_request_deadline())
        place = Place()
        try:
            with place.occupied:
                self._lock_queue.join(place)
                retries.wait_in(self._lock_queue, place)
                return await retries.run(self._try_to_lock, replayable, retries)
        finally:
            self._lock_queue.wake_first()

    async def _try_to_lock(self, replayable: _Replayable, retries: _LockRetries) -> SyncConnection:
        """Begin the transaction, unless this process has a lost one, whose replay this write could break."""
        connection = await replayable.begin(retries.lock_request_deadline())
        if self._route.is_reserved_for_replay(connection):
            await replayable.roll_back()
            raise LockNotGranted(
                f"{NO_LOCK}: database is locked by another transaction in this process", code=errors.BUSY
            )
        return connection


class _LockRetries(BlockingRetries):
    """The retry loop for a write. `deadline` limits the wait for a leader, and a second deadline the lock wait."""

    def __init__(self, replayable: _Replayable, wait_seconds: float, lock_seconds: float) -> None:
        now = time.monotonic()
        super().__init__(now + wait_seconds, lambda: replayable.retries_exhausted, errors.LATER)
        self._last_attempt_at = now + min(wait_seconds, lock_seconds) - _LAST_ATTEMPT_SECONDS
        self._lock_deadline = now + lock_seconds
        self._wait_seconds = wait_seconds

    def wait_in(self, queue: WaitQueue, place: Place) -> None:
        """Wait for the thread's turn. That counts as a wait for the write lock, and not for a leader."""
        queue.wait(place, self._last_attempt_at - time.monotonic())
        if self._pauses is None:
            self.deadline = max(self.deadline, min(time.monotonic() + self._wait_seconds, self._lock_deadline))

    def lock_request_deadline(self) -> float:
        """Return when to give up one request for the lock. A leader that queues it only responds after a second."""
        return max(self.deadline, min(self.deadline + sharing.LOCK_WAIT_SECONDS, self._lock_deadline))

    def has_time(self, error: errors.DbAccessorError, pause_seconds: float) -> bool:
        if not isinstance(error, LockNotGranted) or error.code != errors.BUSY:
            return super().has_time(error, pause_seconds)
        self.deadline = time.monotonic() + self._wait_seconds  # The leader has answered.
        return time.monotonic() + pause_seconds < self._lock_deadline
