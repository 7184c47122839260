"""The transaction of a blocking session."""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from dbaccessor import errors
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.transaction_state import TransactionState
from dbaccessor.sql.statements import Statement

_SQLITE_ABORT_ROLLBACK = 516


@dataclass(eq=False, kw_only=True)
class SyncTransaction(TransactionState):
    """A program's transaction, from `Session.begin` until `commit` or `roll_back`."""

    idle_seconds: float
    replayable: ReplayableTransaction[SyncConnection] | None = None
    """The transaction on the leader. None until it has the write lock, and after it has ended."""
    failure: str | None = None
    """Why it cannot continue. Each statement sets this in advance, so that an exception cannot skip it."""
    is_rejected: bool = False
    """Whether the failure is that of one of its statements, so that a retry would fail in the same way."""
    unsent_savepoints: list[Statement] = field(default_factory=list)
    """The savepoints that a deferred transaction has set before its first write."""

    def is_lost(self) -> bool:
        return self.is_open and self.failure is not None

    def holds_lock(self) -> bool:
        """Return whether the transaction has the write lock, as far as it knows. Any thread may call this."""
        replayable = self.replayable
        connection = None if replayable is None else replayable.connection
        return self.is_open and connection is not None and connection.usable

    def claims_lock(self, other: SyncConnection) -> bool:
        """Return whether the transaction is lost, and can still be replayed. Any thread may call this."""
        if (replayable := self.replayable) is None:
            return False
        if (connection := replayable.connection) is not None:
            is_lost = not connection.usable or connection.name != other.name
            if not is_lost or time.monotonic() - connection.used_at >= self.idle_seconds:
                return False
        return self.replayable is not None  # It may have just ended, and released its connection for that reason.

    def check_alive(self) -> None:
        """Raise an error if the transaction is lost, so that a later statement does not silently begin a new one."""
        if self.is_rejected:
            problem = f"the transaction was rolled back after an error, so call rollback(): {self.failure}"
            raise errors.Refused(problem, code=_SQLITE_ABORT_ROLLBACK)
        connection = None if self.replayable is None else self.replayable.connection
        if (
            connection is not None
            and not connection.usable
            and time.monotonic() - connection.used_at > self.idle_seconds
        ):
            self.failure = f"it was idle for {self.idle_seconds:g} s"
        if self.failure is not None:
            raise errors.NotReady(f"the transaction was rolled back, so call rollback() and retry it: {self.failure}")
