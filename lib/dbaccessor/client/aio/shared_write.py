"""Commits a `Database.execute` statement in one round trip, together with other writes queued on the leader."""

from __future__ import annotations

import contextlib
import functools

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.transaction import PoolRoute
from dbaccessor.client.aio.write_order import Turn, WriteOrder
from dbaccessor.client.core import sharing
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.instruments import RequestMetrics
from dbaccessor.client.write_window import ExtraConnectionRefused
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.network import local_writers

# A write that is unanswered at its deadline is in doubt, because there is no time left to look for its commit mark. The
# leader therefore aborts a slow statement early, and it is rerun in a transaction. A statement that is close to its
# deadline uses a transaction from the start.
_LIMIT_SECONDS = 0.25
_RESERVE_SECONDS = sharing.LOCK_WAIT_SECONDS + 1.0
# A connection that has been idle for longer than this is checked before the write.
_RECENT_SECONDS = 0.1


class SharedWrite(contextlib.ExitStack):
    """One call whose turn has come. A planned stop of the member waits from its request until the block ends."""

    def __init__(self, call: Call, route: PoolRoute, order: WriteOrder, turn: Turn, request: RequestMetrics) -> None:
        super().__init__()
        self._call = call
        self._route = route
        self._order = order
        self._turn = turn
        self._request = request
        work = ReplayableTransaction(route, replays=False)
        self._work = work
        self._retries = retry.Retries(route.deadline, lambda: route.pool.closed or work.retries_exhausted)

    async def commit(self) -> Result | None:
        """Commit the write and return its result.

        None means that nothing was done. The earlier calls have then finished, and this one must use a transaction.
        """
        return await self._retries.run(self._attempt)

    async def _attempt(self) -> Result | None:
        if self._turn.after is not None:
            try:
                if result := await self._send():
                    return result
            except (errors.NotReady, errors.NotLeader) as error:
                if error.code == errors.NOT_RESENT:
                    raise
                self._retries.losses.note(error, is_last_attempt=False)
        await self._order.fall_back(self._turn, self._route.deadline)
        try:
            return await self._send()
        finally:
            self._turn.mark = None

    async def _send(self) -> Result | None:
        if not self._has_time():
            return None
        with local_writers.writing():  # The proxy aborts a frozen client's transaction only if it sees a writer.
            connection = await self._acquire()
            if not (sharing.is_possible(connection, self._call.statement) and self._has_time() and self._delay_stop()):
                self._route.release(connection)
                return None
            self._request.attempt()
            try:
                result = await self._work.commit_shared(
                    connection,
                    self._call,
                    deadline=self._route.deadline,
                    answer_seconds=retry.left(self._route.deadline),
                    is_recent=connection.now() - connection.asked_at < _RECENT_SECONDS,
                    limit_seconds=_LIMIT_SECONDS,
                    make_mark=functools.partial(self._order.make_mark, self._turn),
                )
            except errors.DbAccessorError:
                self.close()
                raise
            finally:
                self._work.release(close=True)
        if self._work.has_skipped_mark:
            self._order.note_skipped_mark(self._turn)
        if result:
            self._request.answered()
        return result

    def _has_time(self) -> bool:
        return retry.left(self._route.deadline) > _RESERVE_SECONDS

    def _delay_stop(self) -> bool:
        """Delay a planned stop. Return False if the member is already draining, and so is holding back transactions."""
        member = self._route.own_name()
        # In this order, either the drain sees the write, or the write sees the drain.
        self.enter_context(local_writers.delaying_stop(member))
        if is_draining := member in local_writers.draining_nodes:
            self.close()
        return not is_draining

    async def _acquire(self) -> Connection:
        try:
            return await self._route.pool.acquire(self._route.deadline, is_extra=self._turn.after is not None)
        except ExtraConnectionRefused:
            self._order.window.narrow()
            raise
        except errors.DbAccessorError:
            self._request.attempt()
            raise
