"""Checks a database that a node has loaded from a snapshot, with `dbaccessor.sql.page_check`.

On startup, and when a follower installs a snapshot, libdqlite would run `PRAGMA quick_check` on each database. It
treats any reported problem as corruption, even a time-dependent CHECK constraint that no longer holds. No member could
then restart. The leader also runs this check before it commits an import's pages (engine/src/page_copy.c).

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_snapshot_check.py
Remove when: the library's check ignores constraints, generated columns and virtual tables
"""

from __future__ import annotations

import ctypes
import logging
from ctypes import byref, c_char_p, c_int, c_void_p
from typing import Any, Final

from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.sql import page_check

log = logging.getLogger(__name__)

_BUSY = 5
_NOMEM = 7
_CORRUPT = 11
_ROW = 100
_DONE = 101
_READWRITE: Final = 2
_OVERLAY: Final = b"dbaccessor-overlay"  # The VFS that shows a transaction before its commit.


class _Failed(Exception):
    def __init__(self, code: int, message: bytes) -> None:
        super().__init__(message.decode(errors="replace"))
        self.code = code & 0xFF


class Check:
    """Checks pages with the SQLite of the libdqlite at `path`. Calls release the GIL, because they can take seconds."""

    def __init__(self, path: str) -> None:
        library = ctypes.CDLL(path)

        def declare(name: str, result: Any, *arguments: Any) -> Any:
            return ctypes.CFUNCTYPE(result, *arguments)((f"sqlite3_{name}", library))

        self._open = declare("open_v2", c_int, c_char_p, c_void_p, c_int, c_char_p)
        self._close = declare("close", c_int, c_void_p)
        self._message = declare("errmsg", c_char_p, c_void_p)
        self._prepare = declare("prepare_v2", c_int, c_void_p, c_char_p, c_int, c_void_p, c_void_p)
        self._step = declare("step", c_int, c_void_p)
        self._text = declare("column_text", c_char_p, c_void_p, c_int)
        self._finalize = declare("finalize", c_int, c_void_p)

    def result_code(self, name: bytes, vfs: bytes) -> int:
        """Return SQLite's result code for the database `name` of the node with this VFS: 0 if its pages are intact."""
        try:
            problem = self._damage(name, vfs)
            code = _CORRUPT
        except _Failed as error:
            problem = str(error)
            code = error.code if error.code in (_BUSY, _NOMEM) else _CORRUPT
        if problem is None:
            return 0
        if vfs == _OVERLAY:
            log.warning("refused the pages of an import: %s", problem)
        else:
            log.error("cannot load database %s from the snapshot: %s", name.decode(errors="replace"), problem)
        return code

    def _damage(self, name: bytes, vfs: bytes) -> str | None:
        db = c_void_p()
        try:
            if code := self._open(name, byref(db), _READWRITE, vfs):
                raise _Failed(code, self._message(db))
            if vfs == _OVERLAY:
                self._run(db, "PRAGMA journal_mode = MEMORY")
            self._run(db, size_limits.UNLIMITED_PRAGMA)
            return page_check.damage(lambda sql: self._run(db, sql))
        finally:
            self._close(db)

    def _run(self, db: c_void_p, sql: str) -> str | None:
        statement = c_void_p()
        try:
            code = self._prepare(db, sql.encode(), -1, byref(statement), None) or self._step(statement)
            if code not in (_ROW, _DONE):
                raise _Failed(code, self._message(db))
            return str(self._text(statement, 0).decode(errors="replace")) if code == _ROW else None
        finally:
            self._finalize(statement)
