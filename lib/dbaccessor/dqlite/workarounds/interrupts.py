"""The client's part in interrupting the statement of a closed connection, on a leader that does not do so itself.

Such a leader does not know which SQLite connection serves which client. So the client names its connection with a
random token: to SQLite by calling TOKEN_FUNCTION, and to the proxy in its Hello. A connection that writes calls
WRITER_TOKEN_FUNCTION instead. The engine only notes which function was called.

Versions: every libdqlite except the engine from 0.6.0 on
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: every supported leader interrupts a query when its connection closes
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from typing import Final

from dbaccessor.sql.statements import TOKEN_FUNCTION, WRITER_TOKEN_FUNCTION

# SQLite has one error for all interrupts. This query then fails with READER_ENDED if `wal_watch` has caused it.
ASK_CAUSE: Final = f"SELECT {TOKEN_FUNCTION}(0)"

# Empty, unless this process has loaded a distribution's libdqlite.
on_abandon: list[Callable[[int, asyncio.AbstractEventLoop], None]] = []


def new_token() -> int:
    """Return a token that fits into an integer of SQLite. It is never 0, which stands for none."""
    return secrets.randbits(62) + 1


def query(*, writes: bool) -> str:
    """Return the query that tells the node a connection's token, which is its parameter."""
    return f"SELECT {WRITER_TOKEN_FUNCTION if writes else TOKEN_FUNCTION}(?)"


def abandon(token: int, loop: asyncio.AbstractEventLoop) -> None:
    """Say that the connection with this token has closed, in case its node runs in this process. Returns at once."""
    for listener in on_abandon:
        listener(token, loop)
