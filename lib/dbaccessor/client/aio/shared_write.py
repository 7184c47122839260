"""Commits a statement of `Database.execute` in one round trip, together with other writes that wait on the leader."""

from __future__ import annotations

from dbaccessor.client import retry
from dbaccessor.client.aio.transaction import PoolRoute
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


async def commit(call: Call, route: PoolRoute, request: Request) -> Result | None:
    """Return None if nothing was done, and the caller must run the statement in a transaction."""
    work = ReplayableTransaction(route, replays=False)
    retries = retry.Retries(route.deadline, lambda: route.pool.closed or work.retries_exhausted)
    async with route.pool.shared_write(route.deadline):
        return await retries.run(_attempt, work, call, route, request)


async def _attempt(
    work: ReplayableTransaction[Connection], call: Call, route: PoolRoute, request: Request
) -> Result | None:
    # Let the earlier transactions of this process end first. One that is lost could not be replayed after this write.
    await route.pool.enter(route.deadline)
    route.pool.leave()
    if retry.left(route.deadline) <= _RESERVE_SECONDS:
        return None
    with local_writers.writing():  # The proxy ends a frozen client's transaction only for a writer that it sees.
        request.attempt()
        connection = await route.acquire(route.deadline)
        limit_seconds = retry.left(route.deadline) - _RESERVE_SECONDS
        if not sharing.is_possible(connection, call.statement) or limit_seconds <= 0:
            route.release(connection)
            return None
        is_recent = connection.now() - connection.asked_at < _RECENT_SECONDS
        try:
            result = await work.commit_shared(
                connection, call, deadline=route.deadline, is_recent=is_recent, limit_seconds=limit_seconds
            )
        finally:
            work.release(close=True)
    if result:
        request.answered()
    return result
