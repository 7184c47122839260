"""What a failover needs from its driver: links to the leader, deadlines and pauses."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeVar

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core.leader_check import ReadProof
from dbaccessor.dqlite.protocol.base_connection import Exchange

_L = TypeVar("_L", bound=Exchange)
_T = TypeVar("_T")


class Route(Protocol[_L]):
    """The way to the leader of one database. Deadlines are times of `proof.now`."""

    @property
    def proof(self) -> ReadProof[Any]: ...

    def wait_deadline(self) -> float:
        """Return the end of a wait for a leader, or for a commit, that begins now."""

    def statement_deadline(self) -> float: ...
    def is_closed(self) -> bool: ...
    async def pause(self, seconds: float) -> None: ...
    async def take(self, deadline: float) -> _L: ...

    def hold(self, link: _L) -> None:
        """Keep the transaction alive that has just begun on `link`."""

    def release(self, link: _L) -> None:
        """Take back a link that is closed, or has no transaction."""


async def until_done(route: Route[_L], attempt: Callable[[float], Awaitable[_T]]) -> _T:
    """Call `attempt` with the deadline, and again after each error that says that nothing was done."""
    deadline, pauses = route.wait_deadline(), retry.pauses()
    while True:
        try:
            return await attempt(deadline)
        except errors.LATER as error:
            pause = next(pauses)
            if error.code == errors.NOT_RESENT or route.is_closed() or route.proof.left(deadline) <= pause:
                raise
        await route.pause(pause)
