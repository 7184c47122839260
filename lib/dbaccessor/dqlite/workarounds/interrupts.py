"""Interrupts the statement of a client that has closed its connection to the node in this process.

libdqlite notices a closed connection only between requests, so the query would keep a core and one of the node's
threads until it ends. The node does not say which SQLite connection serves which client. So the client names its
connection with a random token: to SQLite by calling TOKEN_FUNCTION, and to the proxy in its Hello.

A connection that writes calls WRITER_TOKEN_FUNCTION instead. An endless statement there would block all writers, or
fill the memory. But libdqlite runs a checkpoint on this connection after its COMMIT, and aborts the process if the
checkpoint is interrupted. So `sqlite_hooks` first forbids the connection to commit, and then interrupts only an open
transaction.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: the library interrupts a query when its connection closes
"""

from __future__ import annotations

import asyncio
import secrets
import threading
from collections.abc import Callable
from typing import Final

from dbaccessor.sql.statements import TOKEN_FUNCTION, WRITER_TOKEN_FUNCTION

# SQLite has one error for all interrupts. This query then fails with READER_ENDED if `wal_watch` has caused it.
ASK_CAUSE: Final = f"SELECT {TOKEN_FUNCTION}(0)"
# The node ends most closed connections at once. Leave a writer alone for this many repeats, so that these need no help.
WRITER_GRACE_REPEATS: Final = 3
# SQLite forgets an interrupt if the query has not begun yet. So repeat it, for up to five minutes.
_REPEAT_SECONDS: Final = 0.1
_REPEATS: Final = 3000

# The function that interrupts each connection, by token.
_open: dict[int, Callable[[], None]] = {}
# Keeps SQLite from freeing a connection while another thread interrupts it.
_lock = threading.Lock()


def new_token() -> int:
    """Return a token that fits into an integer of SQLite. It is never 0, which stands for none."""
    return secrets.randbits(62) + 1


def query(*, writes: bool) -> str:
    """Return the query that tells the node a connection's token, which is its parameter."""
    return f"SELECT {WRITER_TOKEN_FUNCTION if writes else TOKEN_FUNCTION}(?)"


def add(token: int, interrupt: Callable[[], None]) -> None:
    _open[token] = interrupt


def remove(token: int) -> None:
    """Call this before SQLite frees the connection."""
    with _lock:
        _open.pop(token, None)


def abandon(token: int, loop: asyncio.AbstractEventLoop, repeats: int = _REPEATS) -> None:
    """Interrupt the connection again and again, until the node has closed it. Returns at once.

    Do nothing if no connection in this process has this token.
    """
    if token not in _open or not repeats:
        return
    with _lock:
        if token in _open:
            _open[token]()
    loop.call_later(_REPEAT_SECONDS, abandon, token, loop, repeats - 1)
