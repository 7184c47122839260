"""Commits a statement of `Database.execute` in one round trip, together with other writes that wait on the leader."""

from __future__ import annotations

import functools

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.transaction import PoolRoute
from dbaccessor.client.aio.write_order import Turn, WriteOrder
from dbaccessor.client.core import sharing
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.instruments import Request
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.network import local_writers

# A write that is unanswered at its deadline is in doubt, because no time is left to look for its mark. So the leader
# must give it up earlier: it waits for the write lock for up to a second, and half a second remains for its answer.
_RESERVE_SECONDS = 1.5
# A connection that has been silent for longer is tested before the write.
_RECENT_SECONDS = 0.1


class SharedWrite:
    """One call that has its turn."""

    def __init__(self, call: Call, route: PoolRoute, order: WriteOrder, turn: Turn, request: Request) -> None:
        self._call = call
        self._route = route
        self._order = order
        self._turn = turn
        self._request = request
        self._work = ReplayableTransaction(route, replays=False)

    async def commit(self) -> Result | None:
        """Return None if nothing was done. The earlier calls have then ended, and this one must use a transaction."""
        route = self._route
        retries = retry.Retries(route.deadline, lambda: route.pool.closed or self._work.retries_exhausted)
        return await retries.run(self._attempt)

    async def _attempt(self) -> Result | None:
        if self._turn.after is not None:
            try:
                if result := await self._send():
                    return result
            except (errors.NotReady, errors.NotLeader) as error:
                if error.code == errors.NOT_RESENT:
                    raise
        await self._order.fall_back(self._turn, self._route.deadline)
        try:
            return await self._send()
        finally:
            self._turn.mark = None

    async def _send(self) -> Result | None:
        route = self._route
        if retry.left(route.deadline) <= _RESERVE_SECONDS:
            return None
        with local_writers.writing():  # The proxy ends a frozen client's transaction only for a writer that it sees.
            connection = await self._acquire()
            limit_seconds = retry.left(route.deadline) - _RESERVE_SECONDS
            if not sharing.is_possible(connection, self._call.statement) or limit_seconds <= 0:
                route.release(connection)
                return None
            self._request.attempt()
            try:
                result = await self._work.commit_shared(
                    connection,
                    self._call,
                    deadline=route.deadline,
                    is_recent=connection.now() - connection.asked_at < _RECENT_SECONDS,
                    limit_seconds=limit_seconds,
                    make_mark=functools.partial(self._order.make_mark, self._turn),
                )
            finally:
                self._work.release(close=True)
        if result:
            self._request.answered()
        return result

    async def _acquire(self) -> Connection:
        try:
            return await self._route.acquire(self._route.deadline)
        except errors.DbAccessorError:
            self._request.attempt()
            raise
