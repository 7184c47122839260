"""Fails a query early if the controller's status shows that the cluster has no quorum and so cannot respond.

Without this module, a login or a command would wait for a leader until its deadline. The status also names the remedy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from dbaccessor import errors
from dbaccessor.status import Status

type AskStatus = Callable[[], Awaitable[Status]]

# A query waits this long for a new leader even if the status reports no quorum, unless the controller has also stopped
# serving. Most elections end within this time. If one takes longer, for example on a slow network, the query fails
# although a leader will be elected, and the user can try again.
_ELECTION_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.25


class NoQuorum(errors.NotReady):
    """The cluster has no quorum. `remedy` is the advice that `hactl status` shows on this controller."""

    def __init__(self, remedy: str) -> None:
        super().__init__(f"the cluster has no quorum: {remedy}")
        self.remedy = remedy


async def require(status: AskStatus) -> None:
    """Raise NoQuorum if this controller has stopped serving because the cluster has no quorum."""
    current = await status()
    if current.state != "serving" and (remedy := find_remedy(current)):
        raise NoQuorum(remedy)


async def await_query[T](query: Awaitable[T], status: AskStatus, *, changes: bool = False) -> T:
    """Return the result of a query, or raise NoQuorum as soon as it is clear that the database cannot respond.

    If `changes` is true, the query is a write. Then raise Indefinite instead, because the write may have happened.
    """
    loop = asyncio.get_running_loop()
    election_deadline = loop.time() + _ELECTION_SECONDS
    task = asyncio.ensure_future(query)
    try:
        while not (await asyncio.wait([task], timeout=_POLL_SECONDS))[0]:
            await require(status)
            if loop.time() >= election_deadline and (remedy := find_remedy(await status())):
                raise NoQuorum(remedy)
        return task.result()
    except NoQuorum as error:
        if changes:
            raise errors.Indefinite(str(error)) from error
        raise
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def find_remedy(status: Status) -> str | None:
    """Return what the operator must do to restore the quorum, or None if the status does not report its loss. Pure."""
    if status.cluster is None or status.cluster.health != "no-quorum":
        return None
    return "; ".join(dict.fromkeys(wait.remedy for wait in status.waits if wait.remedy)) or status.cluster.advice
