"""Replaces libdqlite's `PRAGMA quick_check` of a loaded snapshot with `snapshot_check`. Called by `wal_guard`.

SQLite offers each pragma to the file's xFileControl first, so this one can be intercepted. A client's own quick_check
must reach SQLite. The wal-index tells the two apart: loading a snapshot fills it with zeros, and the next read rebuilds
it. A client's connection has read the schema while it opened.

Versions: from 1.18.4 on. 1.18.1 checks no pages
Test: tests/functional/dbaccessor/dqlite/test_snapshot_check.py
Remove when: the library's check ignores constraints, generated columns and virtual tables
"""

from __future__ import annotations

import ctypes
import threading
from collections.abc import Callable
from ctypes import POINTER, c_char_p, c_void_p
from typing import Final

from dbaccessor.dqlite.workarounds import snapshot_check

_INDEX_HEADER_BYTES: Final = 96


class QuickCheck:
    """Intercepts the pragma in the SQLite of the libdqlite at `path`."""

    def __init__(self, path: str) -> None:
        self._check = snapshot_check.Check(path)
        self._filename = ctypes.CFUNCTYPE(c_char_p, c_void_p, c_char_p)(("sqlite3_db_filename", ctypes.CDLL(path)))
        # The file, the connection and the VFS that each thread has opened last. libdqlite opens one for the check.
        self._newest: dict[int, tuple[int, int, bytes]] = {}

    def note_opened(self, file: int, db: int, vfs: bytes) -> None:
        self._newest[threading.get_ident()] = file, db, vfs

    def answer(self, file: int, pragma: int, wal_index: Callable[[], int]) -> int | None:
        """Check the pages if libdqlite issued `pragma`, the SQLITE_FCNTL_PRAGMA argument.

        Return an error code or None.
        """
        arguments = ctypes.cast(pragma, POINTER(c_char_p))
        newest_file, db, vfs = self._newest.get(threading.get_ident(), (0, 0, b""))
        if (arguments[1], arguments[2], file) != (b"quick_check", None, newest_file):
            return None
        if not (address := wal_index()) or any(ctypes.string_at(address, _INDEX_HEADER_BYTES)):
            return None
        if code := self._check.result_code(self._filename(db, b"main"), vfs):
            return code
        # Rename the pragma to one that SQLite ignores. Returning OK would leave a column without a name, on which
        # libdqlite would crash if this were a client's query after all.
        ctypes.memmove(ctypes.cast(pragma, POINTER(c_void_p))[1], b"_", 1)
        return None
