"""Lets the calls of `Database.execute` that wait together share a commit (`dbaccessor.client.core.group_commit`)."""

from __future__ import annotations

import asyncio

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.transaction import PoolRoute, Transaction
from dbaccessor.client.core.group_commit import Group, Groups
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.network import local_writers

# The search for a leader ends at the caller's deadline too, and its error names the reason.
_GRACE_SECONDS = 0.05
_TOO_LATE = "nothing was committed: the statement did not end in time"


class CommitQueue:
    """The statements of one `Database` that wait for a shared commit.

    Each caller waits in the pool's queue. The first one of a group commits it, and the others find their outcome.
    """

    def __init__(self) -> None:
        self.groups = Groups()
        # The group's task holds the pool's slot. It is not the caller's task, whose cancellation would hit the others.
        self._task: asyncio.Task[errors.DbAccessorError | None] | None = None

    async def commit(self, call: Call, route: PoolRoute) -> Result | None:
        """Return None if nothing was done, and the caller must run the statement alone."""
        if (share := self.groups.join(call, route.leader_check.now(), route.deadline)) is None:
            return None
        try:
            await route.pool.enter(share.deadline)
            if share.group.is_sent:
                route.pool.leave()
            else:
                task = asyncio.create_task(self._commit(share.group, route))
                self._task = task
                await asyncio.wait([task], timeout=retry.left(share.deadline) + _GRACE_SECONDS)
                if not task.done():
                    raise errors.NotReady(_TOO_LATE)
                if error := task.result():
                    raise error
        except errors.NotReady:
            if share.outcome is None:
                raise
        finally:
            share.leave()
        return share.result()

    async def _commit(self, group: Group, route: PoolRoute) -> errors.DbAccessorError | None:
        """Return the error if the write lock was not granted."""
        work = ReplayableTransaction(route, replays=False)
        try:
            with local_writers.writing() as route.writer:
                await route.retries().run(work.begin, route.deadline)
                group.is_sent = True
                route.deadline = max([route.deadline, *(share.deadline for share in group.shares)])
                heartbeat = Transaction(work, route)
                try:
                    await self.groups.commit(work, group.shares, route.leader_check.now())
                finally:
                    heartbeat.end()
        except errors.DbAccessorError as error:
            return error
        finally:
            route.pool.leave()
        return None
