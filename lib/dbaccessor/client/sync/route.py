"""A session's route to the leader: its deadlines, and the connections that it has borrowed from the client."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.connection import SyncConnection


@dataclass(frozen=True)
class Limits:
    """The time limits of one session."""

    wait_seconds: float  # For a leader, for the write lock, and for a commit.
    statement_seconds: float
    idle_seconds: float  # Between two statements of a transaction.


class LockNotGranted(errors.NotReady):
    """BEGIN has failed. With the code BUSY, there is a leader, but another transaction has the write lock."""


class BlockingRetries(retry.Retries):
    """Retries that sleep in the caller's thread. The deadline uses `time.monotonic`."""

    def has_time(self, error: errors.DbAccessorError, pause_seconds: float) -> bool:
        return time.monotonic() + pause_seconds < self.deadline

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251


class SessionRoute:
    """The `core.route.Route` of a session. Its coroutines block.

    It records each connection before that connection can take a lock on the leader, so `close_borrowed` releases the
    lock wherever an exception has interrupted the call.
    """

    lock_error: type[errors.NotReady] = LockNotGranted

    def __init__(self, client: Client, database: str, limits: Limits) -> None:
        self.leader_check = client.leader_check()
        self.client = client
        self.database = database
        self.limits = limits
        # Whether the cluster has a leader with a quorum, if that can be shown without new connections to the voters.
        self.has_quorum: Callable[[], bool] = lambda: False
        self._borrowed: dict[SyncConnection, bool] = {}  # Each connection, and whether it may write.

    def wait_deadline(self) -> float:
        return time.monotonic() + self.limits.wait_seconds

    def statement_deadline(self) -> float:
        return time.monotonic() + self.limits.statement_seconds

    def retries(self) -> BlockingRetries:
        return BlockingRetries(self.wait_deadline(), retry_on=errors.LATER)  # A closed client raises Refused.

    def is_reserved_for_replay(self, connection: SyncConnection) -> bool:
        """Return whether a lost transaction of this process must get the write lock first, for its replay."""
        holder = self.client.lock_holders.get(self.database)
        return holder is not None and holder.claims_lock(connection)

    async def acquire(self, deadline: float) -> SyncConnection:
        return self.borrow(deadline, writes=True)

    def borrow(self, deadline: float, *, writes: bool, is_extra: bool = False) -> SyncConnection:
        connection = self.client.acquire(self.database, writes, deadline, is_extra=is_extra)
        self._borrowed[connection] = writes
        return connection

    def keep_alive(self, connection: SyncConnection) -> None:
        self.client.keep_alive(connection, self.limits.idle_seconds)

    def release(self, connection: SyncConnection) -> None:
        if connection.has_failed:
            self.client.discard_connections_to(connection.name)
        # The connection is forgotten first. Otherwise `close_borrowed` could close it while another thread uses it.
        if (writes := self._borrowed.pop(connection, None)) is not None:
            self.client.release(connection, self.database, writes)

    def close_borrowed(self) -> None:
        """Close the connections that were not released. The leader rolls back their transactions."""
        for connection in list(self._borrowed):
            connection.close()
            self.release(connection)
