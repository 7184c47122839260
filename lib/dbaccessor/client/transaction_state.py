"""Transaction state shared by a session and the DB-API layer above it. Jobs import this module too."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors
from dbaccessor.sql import statements
from dbaccessor.sql.statements import Statement

# A transaction takes the write lock at its first statement. This one stands in for the program's BEGIN IMMEDIATE.
TAKE_LOCK: Final = statements.read("SELECT 1 AS takes_lock")
# A concurrent transaction that is retried takes the lock after this many conflicts, so that it always makes progress.
MAX_CONFLICTS: Final = 2


@dataclass(frozen=True, kw_only=True)
class Policy:
    """How a session treats its transactions. The connection's rules choose this once."""

    defers: bool = False
    """Whether a transaction reads from a snapshot until its first write. Otherwise any statement takes the lock."""
    keeps_refused_commit: bool = False
    """Whether a transaction stays open if a deferred foreign key fails its commit."""
    ends_at_or_rollback: bool = False
    """Whether a conflict under OR ROLLBACK ends the transaction. Otherwise its statements fail until a rollback."""
    fails_fast: bool = False
    """Whether a no-wait write fails without sending a request if this process holds the write lock."""


@dataclass(eq=False)
class TransactionState:
    """The state of one transaction. A session creates a new one at each `begin`, so nothing has to be reset.

    Only the session changes `is_open`. A single assignment ends the transaction, so an exception cannot leave it half
    ended. Each kind of session adds its own fields in a subclass.
    """

    is_open: bool
    is_deferred: bool = False
    """Whether its queries run on a snapshot until its first write."""
    is_concurrent: bool = False
    """Whether it should run without the write lock. A job's session ignores this."""
    admit_concurrent: Callable[[], bool] = bool
    """Confirms that at its first statement, because under PEP 249's rules it begins when its predecessor ends."""
    expects_write: bool = False
    """Whether the program's current call is a write, so the queries that prepare for it need no snapshot."""
    is_implicit: bool = False
    """Whether a statement began it, so that it ends again if the client may not take the write lock."""

    def is_lost(self) -> bool:
        """Return whether all its later statements and its commit are certain to fail."""
        return False

    def stop_deferring(self) -> None:
        """Let the next statement take the write lock, even if it is a query."""
        self.is_deferred = False

    def expect_write(self, is_expected: bool) -> None:
        self.expects_write = is_expected


def savepoints_after(savepoints: list[Statement], statement: Statement) -> list[Statement]:
    """Return the savepoints that exist after a SAVEPOINT, RELEASE or ROLLBACK TO. Raises Refused."""
    if statement.verb == "SAVEPOINT":
        return [*savepoints, statement]
    name = statements.savepoint_name(statement.sql)
    for index in reversed(range(len(savepoints))):
        if statements.savepoint_name(savepoints[index].sql).encode().upper() == name.encode().upper():
            return savepoints[: index + (statement.verb == "ROLLBACK")]
    raise errors.Refused(f"no such savepoint: {name}", code=errors.ERROR)
