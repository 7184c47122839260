"""Interrupts the statement of a client that has closed its connection to the node in this process.

libdqlite only notices a closed connection between requests, so the query would occupy a core and one of the node's
threads until it finishes. The node does not expose which SQLite connection serves which client, so connections are
identified by their tokens (`dbaccessor.dqlite.workarounds.interrupts`).

A writer's runaway statement would block all other writers or exhaust memory. But libdqlite runs a checkpoint on this
connection after its COMMIT, and aborts the process if the checkpoint is interrupted. So `sqlite_hooks` first forbids
the connection to commit, and then interrupts only an open transaction.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: the library interrupts a query when its connection closes
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Final

# The node closes most abandoned connections immediately, so a writer is not interrupted for this many attempts.
WRITER_GRACE_REPEATS: Final = 3
# SQLite ignores an interrupt if the query has not started yet, so it is repeated for up to five minutes.
_REPEAT_SECONDS: Final = 0.1
_REPEATS: Final = 3000

# The function that interrupts each connection, by token.
_open: dict[int, Callable[[], None]] = {}
# Keeps SQLite from freeing a connection while another thread interrupts it.
_lock = threading.Lock()


def add(token: int, interrupt: Callable[[], None]) -> None:
    _open[token] = interrupt


def remove(token: int) -> None:
    """Call this before SQLite frees the connection."""
    with _lock:
        _open.pop(token, None)


def interrupt(token: int, loop: asyncio.AbstractEventLoop, repeats: int = _REPEATS) -> None:
    """Interrupt the connection repeatedly until the node has closed it. Does not block.

    Does nothing if no connection in this process has this token.
    """
    if token not in _open or not repeats:
        return
    with _lock:
        if token in _open:
            _open[token]()
    loop.call_later(_REPEAT_SECONDS, interrupt, token, loop, repeats - 1)
