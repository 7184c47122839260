"""The marker at a redirected path: the program sees that its database exists, and SQLite itself cannot use the path.

A marker is a SQLite file with a broken schema. SQLite's error quotes the name of the broken table, which says why.

A program may create its tables only if the file is missing, so a new database has no marker before its first
connection. Until then, a folder has the name of the write-ahead log, and makes SQLite fail.

These functions never change a file that has other content. They raise OSError.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
from pathlib import Path
from typing import Final

from dbaccessor.backup import file_kinds

REASON: Final = (
    "this file only marks a database that is on a cluster: call dbaccessor.sqlite3.redirect in this process too, or"
    " replace the file with the output of `dbaccessor export`"
)
_BYTES: Final = 1024
_NOTE: Final = "README"
_NOTE_TEXT: Final = (
    "This folder keeps SQLite from creating a local database at a path that dbaccessor.sqlite3.redirect has sent to a"
    " cluster.\nCall redirect in each process. If you no longer use it, delete this folder.\n"
)


def size(path: Path) -> int | None:
    """Return the size of the file, or None if the program cannot see it."""
    try:
        return path.stat().st_size
    except OSError:
        return None


def is_marker(path: Path) -> bool:
    if size(path) != _BYTES:  # Closing a real database's file would release this process's locks on it.
        return False
    with contextlib.suppress(OSError):
        return file_kinds.is_marker(path)
    return False


def has_other_content(path: Path) -> bool:
    return bool(size(path)) and not is_marker(path)


def is_blocked(path: Path) -> bool:
    return size(_log_of(path) / _NOTE) is not None


def place(path: Path) -> None:
    """Write the marker if the file is missing or empty."""
    if not size(path):
        content = _content()
        path.parent.mkdir(parents=True, exist_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o644), "wb") as file:
            if not os.fstat(file.fileno()).st_size:
                file.write(content)
    unblock(path)


def block(path: Path) -> None:
    """Leave the path without a file, but keep SQLite from creating a database there."""
    _log_of(path).mkdir(exist_ok=True)
    (_log_of(path) / _NOTE).write_text(_NOTE_TEXT)
    if not has_other_content(path):  # SQLite leaves an empty file when it fails.
        path.unlink(missing_ok=True)


def remove(path: Path, *, keeps_empty_file: bool) -> None:
    """Let SQLite use the path again."""
    if is_marker(path):
        if keeps_empty_file:
            os.truncate(path, 0)
        else:
            path.unlink(missing_ok=True)
    unblock(path)


def unblock(path: Path) -> None:
    if is_blocked(path):
        with contextlib.suppress(FileNotFoundError):  # Another process of the program does the same.
            (_log_of(path) / _NOTE).unlink()
            _log_of(path).rmdir()


def _log_of(path: Path) -> Path:
    return path.with_name(f"{path.name}-wal")


def _content() -> bytes:
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        db.execute(f"PRAGMA page_size = {_BYTES}")
        db.execute(f"PRAGMA application_id = {int.from_bytes(file_kinds.MARKER_APPLICATION_ID)}")
        db.execute("PRAGMA writable_schema = ON")
        db.execute("INSERT INTO sqlite_master VALUES ('table', ?, '', 0, 'no SQL')", (REASON,))
        return db.serialize()
