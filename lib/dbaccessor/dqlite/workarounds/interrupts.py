"""Lets a leader interrupt a running statement when its client disconnects. This is the client side.

An older or unpatched leader cannot tell which SQLite connection belongs to which client. The client therefore
identifies its connection with a random token, which it passes to SQLite by calling TOKEN_FUNCTION, and to the proxy in
its Hello. Connections that write call WRITER_TOKEN_FUNCTION instead. The engine ignores the token, and only records
which function was called.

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

# SQLite reports the same error for every interrupt. This query fails with READER_ENDED if `wal_watch` was the cause.
ASK_CAUSE: Final = f"SELECT {TOKEN_FUNCTION}(0)"

# The callbacks of `abandon`. Empty unless this process has loaded a distribution's libdqlite.
on_abandon: list[Callable[[int, asyncio.AbstractEventLoop], None]] = []


def new_token() -> int:
    """Return a random token that fits in a SQLite integer. It is never 0, which means no token."""
    return secrets.randbits(62) + 1


def query(*, writes: bool) -> str:
    """Return the query that registers a connection with the node. Its parameter is the token."""
    return f"SELECT {WRITER_TOKEN_FUNCTION if writes else TOKEN_FUNCTION}(?)"


def abandon(token: int, loop: asyncio.AbstractEventLoop) -> None:
    """Report that the connection with this token has closed, in case its node runs in this process. Does not block."""
    for listener in on_abandon:
        listener(token, loop)
