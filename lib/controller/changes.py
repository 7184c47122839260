"""Change counters in a database. A watcher polls a counter, and only reads the rows when the counter has changed.

Each counter belongs to a subject, a named group of rows. Every transaction that changes these rows increments it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from dbaccessor.client.aio.database import Transaction
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.dqlite.protocol.wire import Parameters

JOBS = "jobs"  # The installed jobs, and everything else that decides how they run.

_BUMP = (
    "INSERT INTO change_counter (subject, count) VALUES (?, 1) ON CONFLICT (subject) DO UPDATE SET count = count + 1"
)
_COUNT = "SELECT count FROM change_counter WHERE subject = ?"


async def bump(tx: Transaction, subject: str) -> None:
    """Increment the counter of `subject`. Watchers see the change once this transaction is committed."""
    await tx.execute(_BUMP, (subject,))


async def count(read: Callable[[str, Parameters], Awaitable[Rows]], subject: str) -> int:
    """Return the counter of `subject`. `read` may return a stale result, which only delays the watcher."""
    rows = (await read(_COUNT, (subject,))).rows
    return int(rows[0][0]) if rows else 0
