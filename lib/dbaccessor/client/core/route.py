"""What a transaction needs from its driver: connections to the leader, deadlines and retries."""

from __future__ import annotations

from typing import Any, Protocol, TypeVar

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.core.leader_check import LeaderCheck
from dbaccessor.dqlite.protocol.base_connection import BaseConnection

_C = TypeVar("_C", bound=BaseConnection)


class Route(Protocol[_C]):
    """The way to the leader of one database. Deadlines are times of `leader_check.now`."""

    lock_error: type[errors.NotReady]
    """The class of the error that says that the leader has not granted the write lock."""

    @property
    def leader_check(self) -> LeaderCheck[Any]: ...

    def wait_deadline(self) -> float:
        """Return the end of a wait for a leader, or for a commit, that begins now."""

    def statement_deadline(self) -> float:
        """Return the time limit of a statement that begins now."""

    def retries(self) -> retry.Retries:
        """Return a loop that retries after `errors.LATER` until `wait_deadline`."""

    async def acquire(self, deadline: float) -> _C:
        """Return a connection to the leader, which the caller must `release`."""

    def hold(self, connection: _C) -> None:
        """Keep the transaction alive that has just begun on `connection`."""

    def release(self, connection: _C) -> None:
        """Take back a connection that is closed, or has no transaction."""
