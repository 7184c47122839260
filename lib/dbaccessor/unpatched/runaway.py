"""Aborts a transaction as soon as it exceeds `size_limits`, before it exhausts memory. Used by `sqlite_hooks`.

libdqlite removes any progress handler before each statement. However, SQLite also reveals a full cache by spilling a
dirty page to the write-ahead log. This module makes it spill at the limit and fails that write, so SQLite rolls back
the whole transaction. No spilled page ever reaches libdqlite, which could not undo it.

A COMMIT writes to the same file. Its first write restores the file's original methods until the COMMIT is over. This
costs two Python calls per COMMIT, and none per statement, row or page.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: the library limits the size of an open transaction
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from ctypes import CFUNCTYPE, PYFUNCTYPE, byref, c_char_p, c_int, c_int64, c_void_p
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.workarounds import size_limits

_FCNTL_JOURNAL_POINTER: Final = 28
_DBSTATUS_CACHE_SPILL: Final = 12
_WRITE: Final = (c_int, c_void_p, c_void_p, c_int, c_int64)


class _Methods(ctypes.Structure):
    """Version 1 of sqlite3_io_methods. SQLite calls no later method on a write-ahead log."""

    _fields_ = (("version", c_int), ("before", c_void_p * 2), ("write", c_void_p), ("after", c_void_p * 9))


class Guard:
    """Intercepts log writes. `declare` looks up a SQLite function. `is_too_large` checks a connection's transaction."""

    def __init__(self, declare: Callable[..., Any], is_too_large: Callable[[int], bool]) -> None:
        self._is_too_large = is_too_large
        self._exec = declare("exec", c_int, c_char_p, c_void_p, c_void_p, c_void_p)
        self._file_control = declare("file_control", c_int, c_char_p, c_int, c_void_p)
        self._db_status = declare("db_status", c_int, c_int, c_void_p, c_void_p, c_int)
        self._wal_hook = declare("wal_hook", c_void_p, c_void_p, c_void_p)
        self._on_write = CFUNCTYPE(*_WRITE)(self._write)
        self._on_committed = CFUNCTYPE(c_int, c_void_p, c_void_p, c_void_p, c_int)(self._intercept)
        # The address of libdqlite's methods for a log, their xWrite, and our copy of them.
        self._original = 0
        self._original_write: Any = None
        self._methods = _Methods()
        # The connection of each guarded log. A new log at the same address replaces the entry.
        self._connections: dict[int, int] = {}

    def attach(self, db: int, limit_bytes: int) -> None:
        """Guard a connection that has no open transaction. Does nothing if it has no write-ahead log."""
        log = c_void_p()
        self._file_control(db, b"main", _FCNTL_JOURNAL_POINTER, byref(log))
        if not log.value or not (methods := c_void_p.from_address(log.value).value):
            return
        if not self._original:
            self._original = methods
            self._methods = _Methods.from_buffer_copy(_Methods.from_address(methods))
            self._original_write = PYFUNCTYPE(*_WRITE)(self._methods.write)
            self._methods.version, self._methods.write = 1, ctypes.cast(self._on_write, c_void_p)
        if methods == self._original:
            self._connections[log.value] = db
            self._intercept(log.value)
            # An odd number, because SQLite treats a multiple of 256 as OFF.
            pages = limit_bytes // size_limits.PAGE_BYTES | 1
            self._exec(db, b"PRAGMA cache_spill = %d" % pages, None, None, None)

    def take_spills(self, db: int) -> int:
        """Return and reset the count of spills. Call this before a COMMIT, because temporary tables spill too."""
        count = c_int()
        highest = c_int()
        self._db_status(db, _DBSTATUS_CACHE_SPILL, byref(count), byref(highest), True)
        return count.value

    def _intercept(self, log: int, *_: object) -> int:
        c_void_p.from_address(log).value = ctypes.addressof(self._methods)
        return 0

    def _write(self, log: int, data: int, size: int, offset: int) -> int:
        db = self._connections[log]
        if self.take_spills(db):
            # After BUSY, SQLite keeps the page and continues. This handles a limit that has been raised since `attach`.
            return errors.RUNAWAY if self._is_too_large(db) else errors.BUSY
        c_void_p.from_address(log).value = self._original
        self._wal_hook(db, self._on_committed, log)
        return int(self._original_write(log, data, size, offset))
