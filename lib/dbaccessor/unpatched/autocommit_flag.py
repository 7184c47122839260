"""Reads a SQLite connection's autocommit flag from another thread, while a statement is running on it.

In SQLite 3.53, `sqlite3_get_autocommit` waits for the connection's mutex, which a runaway statement never releases. The
pinned SQLite, which wheels include, provides a non-blocking alternative. For any other SQLite, the flag is located in
the connection's private struct: it is the only byte that tracks BEGIN, COMMIT and ROLLBACK on a scratch connection.
That byte is never written.

Versions: every libdqlite except the engine
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: libdqlite interrupts the write of a client that has left
"""

from __future__ import annotations

import ctypes
import logging
from collections.abc import Callable
from typing import Final

log = logging.getLogger(__name__)

# The start of SQLite's `struct sqlite3`, which is about three times as long.
_CONNECTION_BYTES: Final = 256
# Statements, and whether autocommit is on after each.
_PROBES: Final = ((b"BEGIN", 0), (b"CREATE TABLE t (x)", 0), (b"COMMIT", 1), (b"BEGIN IMMEDIATE", 0), (b"ROLLBACK", 1))


def find_reader(library: ctypes.PyDLL) -> Callable[[int], int] | None:
    """Return a function that reads the flag from a connection's address, or None if the flag cannot be located."""
    if hasattr(library, "dbaccessor_peek_autocommit"):
        return ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_void_p)(("dbaccessor_peek_autocommit", library))
    offsets = _probe_offsets(library)
    if len(offsets) != 1:
        log.warning("this SQLite has an unknown connection layout, so runaway writes cannot be interrupted")
        return None
    (offset,) = offsets
    return lambda db: _byte_at(db + offset)


def _probe_offsets(library: ctypes.PyDLL) -> set[int]:
    db = ctypes.c_void_p()
    offsets = set(range(_CONNECTION_BYTES))
    if library.sqlite3_open(b":memory:", ctypes.byref(db)):
        offsets.clear()
    for sql, autocommit in _PROBES:
        library.sqlite3_exec(db, sql, None, None, None)
        offsets = {offset for offset in offsets if _byte_at((db.value or 0) + offset) == autocommit}
    library.sqlite3_close(db)
    return offsets


def _byte_at(address: int) -> int:
    return ctypes.c_ubyte.from_address(address).value
