"""The interface between a transaction and its driver: leader connections, deadlines and retries."""

from __future__ import annotations

from typing import Any, Protocol

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core.leader_check import LeaderCheck
from dbaccessor.dqlite.protocol.base_connection import BaseConnection


class Route[C: BaseConnection](Protocol):
    """Provides connections to the leader for one database. Deadlines use the clock of `leader_check.now`."""

    lock_error: type[errors.NotReady]
    """The error class to raise when the leader has not granted the write lock."""

    @property
    def leader_check(self) -> LeaderCheck[Any]: ...

    def wait_deadline(self) -> float:
        """Return the deadline for a leader search or a commit that starts now."""

    def statement_deadline(self) -> float:
        """Return the deadline for a statement that starts now."""

    def retries(self) -> retry.Retries:
        """Return a loop that retries after `errors.LATER` until `wait_deadline`."""

    async def acquire(self, deadline: float) -> C:
        """Return a connection to the leader, which the caller must `release`."""

    def keep_alive(self, connection: C) -> None:
        """Keep alive the transaction that has just begun on `connection`."""

    def release(self, connection: C) -> None:
        """Take back a connection that is closed or has no open transaction."""
