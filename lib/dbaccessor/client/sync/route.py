"""The way from one session to the leader: its deadlines, and the links that it has borrowed from the client."""

from __future__ import annotations

import time
from dataclasses import dataclass

from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.connection import Link


@dataclass(frozen=True)
class Limits:
    wait_seconds: float  # For a leader, for the write lock, and for a commit.
    statement_seconds: float
    idle_seconds: float  # Between two statements of a transaction.


class SessionRoute:
    """The `failover.route.Route` of a session. Its coroutines block.

    It notes each link before the link can take a lock on the leader. So `close_borrowed` frees that lock, wherever an
    exception has ended the call.
    """

    def __init__(self, client: Client, database: str, limits: Limits) -> None:
        self.proof = client.proof()
        self._client = client
        self._database = database
        self._limits = limits
        self._borrowed: dict[Link, bool] = {}  # Each link, and whether it may write.

    def wait_deadline(self) -> float:
        return time.monotonic() + self._limits.wait_seconds

    def statement_deadline(self) -> float:
        return time.monotonic() + self._limits.statement_seconds

    def is_closed(self) -> bool:
        return False  # A closed client raises Refused.

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def take(self, deadline: float) -> Link:
        return self.borrow(deadline, writes=True)

    def borrow(self, deadline: float, *, writes: bool) -> Link:
        link = self._client.take(self._database, writes, deadline)
        self._borrowed[link] = writes
        return link

    def borrow_recent(self, seconds: float) -> Link | None:
        """Return an idle link that may write, if its node has answered within so many seconds."""
        if (link := self._client.take_recent(self._database, seconds)) is not None:
            self._borrowed[link] = True
        return link

    def hold(self, link: Link) -> None:
        self._client.keep_alive(link, self._limits.idle_seconds)

    def release(self, link: Link) -> None:
        if link.has_failed:
            self._client.distrust(link.name)
        # The link is forgotten first. Otherwise `close_borrowed` could close it while another thread uses it.
        if (writes := self._borrowed.pop(link, None)) is not None:
            self._client.release(link, self._database, writes)

    def close_borrowed(self) -> None:
        """Close the links that were not given back. The leader rolls their transactions back."""
        for link in list(self._borrowed):
            link.close()
            self.release(link)
