"""Interrupts the query of a client that has closed its connection to the node in this process.

libdqlite notices a closed connection only between requests, so the query would keep a core and one of the node's
threads until it ends. The node does not say which SQLite connection serves which client. So the client names its
connection with a random token: to SQLite by calling FUNCTION, and to the proxy in its Hello.

Only a connection that never writes may have a token. libdqlite runs checkpoints on the connection that holds the write
lock, and aborts the process if a checkpoint is interrupted.

A database has one writer at a time, so its writers occupy at most one of the 64 threads.

Versions: seen with 1.18.7
Test: tests/functional/dqlite/test_sqlitehooks.py
Remove when: the library interrupts a query when its connection closes
"""

from __future__ import annotations

import asyncio
import secrets
import threading
from collections.abc import Callable
from typing import Final

FUNCTION: Final = "ha_controller_token"
QUERY: Final = f"SELECT {FUNCTION}(?)"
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
