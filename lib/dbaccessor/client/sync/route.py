"""The way from one session to the leader: its deadlines, and the connections that it has borrowed from the client."""

from __future__ import annotations

import time
from dataclasses import dataclass

from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.connection import SyncConnection


@dataclass(frozen=True)
class Limits:
    wait_seconds: float  # For a leader, for the write lock, and for a commit.
    statement_seconds: float
    idle_seconds: float  # Between two statements of a transaction.


class SessionRoute:
    """The `core.route.Route` of a session. Its coroutines block.

    It notes each connection before the connection can take a lock on the leader. So `close_borrowed` frees that lock,
    wherever an exception has ended the call.
    """

    def __init__(self, client: Client, database: str, limits: Limits) -> None:
        self.leader_check = client.leader_check()
        self._client = client
        self._database = database
        self._limits = limits
        self._borrowed: dict[SyncConnection, bool] = {}  # Each connection, and whether it may write.

    def wait_deadline(self) -> float:
        return time.monotonic() + self._limits.wait_seconds

    def statement_deadline(self) -> float:
        return time.monotonic() + self._limits.statement_seconds

    def is_closed(self) -> bool:
        return False  # A closed client raises Refused.

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def acquire(self, deadline: float) -> SyncConnection:
        return self.borrow(deadline, writes=True)

    def borrow(self, deadline: float, *, writes: bool) -> SyncConnection:
        connection = self._client.acquire(self._database, writes, deadline)
        self._borrowed[connection] = writes
        return connection

    def borrow_recent(self, seconds: float) -> SyncConnection | None:
        """Return an idle connection that may write, if its node has answered within so many seconds."""
        if (connection := self._client.acquire_recent(self._database, seconds)) is not None:
            self._borrowed[connection] = True
        return connection

    def hold(self, connection: SyncConnection) -> None:
        self._client.keep_alive(connection, self._limits.idle_seconds)

    def release(self, connection: SyncConnection) -> None:
        if connection.has_failed:
            self._client.distrust(connection.name)
        # The connection is forgotten first. Otherwise `close_borrowed` could close it while another thread uses it.
        if (writes := self._borrowed.pop(connection, None)) is not None:
            self._client.release(connection, self._database, writes)

    def close_borrowed(self) -> None:
        """Close the connections that were not given back. The leader rolls their transactions back."""
        for connection in list(self._borrowed):
            connection.close()
            self.release(connection)
