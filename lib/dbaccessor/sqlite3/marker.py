"""The marker at a redirected path: the program sees that its database exists, and SQLite itself cannot use the path.

A marker is a SQLite file with a broken schema. SQLite's error quotes the name of the broken table, which says why.

A program may create its tables only if the file is missing, so a new database has no marker before its first
connection. Until then, a folder has the name of the write-ahead log, and makes SQLite fail.

These functions never change a file that has other content. They raise OSError.
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
import sqlite3
import time
import weakref
from pathlib import Path
from typing import Final

from dbaccessor.backup import file_kinds

log = logging.getLogger(__name__)

REASON: Final = (
    "this file only marks a database that is on a cluster: call dbaccessor.sqlite3.redirect in this process too, or"
    " replace the file with the output of `dbaccessor export`"
)
_BYTES: Final = 1024
_NOTE: Final = "README"
_NOTE_TEXT: Final = (
    "This directory prevents SQLite from creating a local database at a path that dbaccessor.sqlite3.redirect has"
    " redirected to a cluster.\nCall redirect in every process. If you no longer use it, delete this directory.\n"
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
        _clear_journals(path)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o644), "wb") as file:
            if not os.fstat(file.fileno()).st_size:
                file.write(content)
    unblock(path)


def block(path: Path) -> None:
    """Leave the path without a file, but keep SQLite from creating a database there."""
    _clear_journals(path)
    _log_of(path).mkdir(parents=True, exist_ok=True)
    (_log_of(path) / _NOTE).write_text(_NOTE_TEXT)
    if not has_other_content(path):  # SQLite leaves an empty file when it fails.
        path.unlink(missing_ok=True)


class Hold:
    """A shared lock on the marker, or on the folder that blocks the path. It keeps `remove` from doing anything."""

    def __init__(self, path: Path) -> None:
        descriptor = os.open(_guard_of(path), os.O_RDONLY)
        self.release = weakref.finalize(self, os.close, descriptor)
        self.release.atexit = False
        fcntl.flock(descriptor, fcntl.LOCK_SH)


def is_guarded(path: Path) -> bool:
    return is_marker(path) or is_blocked(path)


def remove(path: Path, *, keeps_empty_file: bool) -> None:
    """Let SQLite use the path again, unless another process still redirects it."""
    if not is_guarded(path):
        return
    descriptor = os.open(_guard_of(path), os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return
    finally:
        os.close(descriptor)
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


def _clear_journals(path: Path) -> None:
    """Put aside the journals of a database that was moved away. SQLite would take their pages for the marker's."""
    if has_other_content(path):
        return
    for journal in (_log_of(path), path.with_name(f"{path.name}-journal")):
        with contextlib.suppress(FileNotFoundError):  # Another process of the program does the same.
            if not journal.is_file():
                continue
            if not journal.stat().st_size:
                journal.unlink()
                continue
            kept = journal.rename(journal.with_name(f"{journal.name}.{time.time_ns()}"))
            log.warning(
                "%s belongs to the database that used to be at %s and was renamed to %s: keep it with that database"
                " file",
                journal,
                path,
                kept,
            )


def _guard_of(path: Path) -> Path:
    return path if is_marker(path) else _log_of(path)


def _log_of(path: Path) -> Path:
    return path.with_name(f"{path.name}-wal")


def _content() -> bytes:
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        db.execute(f"PRAGMA page_size = {_BYTES}")
        db.execute(f"PRAGMA application_id = {int.from_bytes(file_kinds.MARKER_APPLICATION_ID)}")
        db.execute("PRAGMA writable_schema = ON")
        db.execute("INSERT INTO sqlite_master VALUES ('table', ?, '', 0, 'no SQL')", (REASON,))
        # A connection that has seen the empty file must notice that its schema has changed.
        db.execute("PRAGMA schema_version = 1")
        return db.serialize()
