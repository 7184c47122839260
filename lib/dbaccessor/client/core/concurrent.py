"""A transaction that runs on the leader without the write lock, as BEGIN CONCURRENT asks (engine/src/concurrent.c).

The leader records its statements. At COMMIT it repeats them under the lock, and stores them only if every outcome is
the same. The client's journal is only needed after a lost connection, as in any other transaction.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core import marking, sharing
from dbaccessor.client.core.journal import Journal, Outcome
from dbaccessor.client.core.replay import NO_LOCK, ReplayableTransaction
from dbaccessor.client.core.route import Route
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.sql import statements
from dbaccessor.sql.marks import Mark


def _calling(function: str) -> str:
    return f"SELECT 1 WHERE {function}()"  # It must not return a row.


def _request(function: str, header_flag: int) -> wire.Request:
    return wire.Request(wire.RequestType.EXEC_SQL, (0, _calling(function)), header_flag=header_flag)


_BEGIN: Final = _request(statements.BEGIN_CONCURRENT_FUNCTION, wire.BEGINS_CONCURRENT)
_END: Final = _request(statements.END_CONCURRENT_FUNCTION, wire.UNLOCKS)
_REPEAT: Final = Call(dataclasses.replace(statements.read("SELECT 1"), sql=_calling(statements.REPEAT_FUNCTION)), ())
_CONFLICT: Final = (
    "nothing was committed, because another transaction has changed a result that this concurrent transaction has"
    " seen: retry the whole transaction"
)


class ConcurrentTransaction[C: BaseConnection](ReplayableTransaction[C]):
    """A transaction that only takes the write lock if the leader asks for that. A leader of 0.11.0 always needs it.

    A conflict raises NotReady with the code BUSY_SNAPSHOT. `lock_seconds` limits each wait for the write lock.
    """

    begins_with_lock = False

    def __init__(
        self, route: Route[C], *, replays: bool, foreign_keys: bool, lock_seconds: float | None = None
    ) -> None:
        super().__init__(route, replays=replays, foreign_keys=foreign_keys)
        self._lock_seconds = lock_seconds

    @property
    def confirms_at_commit(self) -> bool:
        return self.is_concurrent and self._wrote

    async def run_first(self, connection: C, call: Call, wait_seconds: float) -> Outcome:
        outcome = await super().run_first(connection, call, wait_seconds)
        if not self._needs_lock(outcome):
            return outcome
        self._journal = Journal()
        await self._take_lock(connection)
        return await super().run_first(connection, call, wait_seconds)

    async def _lock(self, connection: C, deadline: float) -> None:
        self.is_concurrent = await self._try_to_begin(connection, deadline)
        if not self.is_concurrent:
            await super()._lock(connection, deadline)

    async def _try_to_begin(self, connection: C, deadline: float) -> bool:
        await marking.read_anchor(self._route, connection, deadline)
        if not connection.protocol or connection.anchor is None:
            return False
        try:
            if (call := self.first_call) is not None and connection.can_send_ahead(call):
                await self._begin_and_send(connection, call, deadline, wire.encode(_BEGIN))
            else:
                await connection.begin_with(_BEGIN, deadline_seconds=self._leader_check.seconds_left(deadline))
        except errors.Refused as error:
            if error.code != errors.NEEDS_LOCK:
                raise
            self._close_poll()
            return False
        return True

    async def _run(self, connection: C, call: Call) -> Outcome:
        outcome = await super()._run(connection, call)
        if not self._needs_lock(outcome):
            return outcome
        await self._take_lock(connection)
        return await super()._run(connection, call)

    def _needs_lock(self, outcome: Outcome) -> bool:
        return self.is_concurrent and isinstance(outcome, errors.Refused) and outcome.code == errors.NEEDS_LOCK

    async def _take_lock(self, connection: C) -> None:
        """Continue as an ordinary transaction, once the leader has repeated the statements with the same outcomes."""
        route = self._route
        seconds_left = self._leader_check.seconds_left
        self._close_poll()
        try:
            await connection.ask(_END, wire.Result, seconds_left(route.wait_deadline()))
            self.is_concurrent = False
            await self._wait_for_lock(connection, lambda: marking.lock(route, connection, self._answer_deadline()))
            connection.slow_log.begin_transaction(self._latest_sql)
            outcome = await self._leader_check.run(
                connection,
                _REPEAT,
                route.statement_deadline(),
                seconds_left(route.wait_deadline()),
                in_transaction=True,
            )
            if isinstance(outcome, errors.Refused):
                raise outcome
        except BaseException as error:
            connection.close()  # It may have no transaction, so that a later statement would commit by itself.
            if isinstance(error, errors.Indefinite):
                raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error
            if isinstance(error, errors.NotReady) and error.code == errors.BUSY_SNAPSHOT:
                self._raise_conflict(error)
            raise

    async def _commit(self, connection: C) -> None:
        # Queries alone have read one snapshot, so they need no check.
        if self.confirms_at_commit:
            if await self._commit_in_one_request(connection):
                return
            await self._take_lock(connection)
        await super()._commit(connection)

    async def _commit_in_one_request(self, connection: C) -> bool:
        """Return False if nothing was done, and only an ordinary COMMIT can give the error, or succeed."""
        assert connection.anchor is not None
        mark = Mark(connection.anchor)

        async def send() -> wire.Result:
            seconds = self._leader_check.seconds_left(self._answer_deadline())
            return await sharing.commit(connection, _REPEAT, mark, seconds, 0, preamble=_END)

        try:
            counts = await self._wait_for_lock(connection, send)
        except errors.Refused:
            connection.anchor = None  # A long transaction can outlive it.
            return False
        except errors.NotReady as error:
            if error.code == errors.BUSY_SNAPSHOT:
                self._raise_conflict(error)
            raise
        except errors.Indefinite as error:
            if await self._resolve(connection, mark, error) is None:
                raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error
            return True
        if counts.rows_affected & marking.UNCHANGED:
            await self._confirm_unchanged(connection, counts)
        return True

    def _answer_deadline(self) -> float:
        return max(self._route.wait_deadline(), self._route.statement_deadline())

    async def _wait_for_lock[T](self, connection: C, request: Callable[[], Awaitable[T]]) -> T:
        """Repeat a request for as long as the leader rejects it because another transaction has the write lock."""
        retries = self._route.retries()
        if self._lock_seconds is not None:
            retries.deadline = self._leader_check.now() + self._lock_seconds
        pauses = retry.pauses()
        while True:
            try:
                return await request()
            except errors.NotReady as error:
                if error.code != errors.BUSY or not connection.usable:
                    raise
                if not retries.has_time(error, seconds := next(pauses)):
                    self._give_up()
                    raise self._route.lock_error(f"{NO_LOCK}: {error}", code=error.code) from error
            await retries.pause(seconds)

    async def _replay(self, cause: errors.DbAccessorError) -> None:
        try:
            await super()._replay(cause)
        except errors.NotReady as error:
            if isinstance(error.__cause__, errors.Refused):  # Its results or its rowids have changed.
                error.code = errors.BUSY_SNAPSHOT
            raise

    def _raise_conflict(self, cause: errors.NotReady) -> NoReturn:
        self.replays = False
        self.release()
        raise errors.NotReady(_CONFLICT, code=errors.BUSY_SNAPSHOT) from cause

    def _give_up(self) -> None:
        self.replays = False
        self.release(close=True)  # The leader then discards the statements.
