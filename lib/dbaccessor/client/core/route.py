"""What a failover needs from its driver: connections to the leader, deadlines and pauses."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeVar

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core.leader_check import LeaderCheck
from dbaccessor.dqlite.protocol.base_connection import BaseConnection

_C = TypeVar("_C", bound=BaseConnection)
_T = TypeVar("_T")


class Route(Protocol[_C]):
    """The way to the leader of one database. Deadlines are times of `proof.now`."""

    @property
    def leader_check(self) -> LeaderCheck[Any]: ...

    def wait_deadline(self) -> float:
        """Return the end of a wait for a leader, or for a commit, that begins now."""

    def statement_deadline(self) -> float: ...
    def is_closed(self) -> bool: ...
    async def pause(self, seconds: float) -> None: ...
    async def acquire(self, deadline: float) -> _C: ...

    def hold(self, connection: _C) -> None:
        """Keep the transaction alive that has just begun on `connection`."""

    def release(self, connection: _C) -> None:
        """Take back a connection that is closed, or has no transaction."""


async def until_done(route: Route[_C], attempt: Callable[[float], Awaitable[_T]]) -> _T:
    """Call `attempt` with the deadline, and again after each error that says that nothing was done."""
    deadline, pauses = route.wait_deadline(), retry.pauses()
    while True:
        try:
            return await attempt(deadline)
        except errors.LATER as error:
            pause = next(pauses)
            if error.code == errors.NOT_RESENT or route.is_closed() or route.leader_check.left(deadline) <= pause:
                raise
        await route.pause(pause)
