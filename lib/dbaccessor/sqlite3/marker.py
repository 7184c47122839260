"""Manages the marker file at a redirected path, which shows the program that its database exists.

A marker is a SQLite file with a broken schema, so SQLite itself cannot use the path. SQLite's error quotes the name of
the broken table, which explains why. The same schema row records which cluster has the database.

A program may only create its tables if the file is missing, so a new database has no marker until its first connection.
Until then, a directory with the name of the write-ahead log makes SQLite fail.

These functions never change a file that has other content. They raise OSError.
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import sqlite3
import stat
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor.backup import file_kinds

log = logging.getLogger(__name__)

REASON: Final = (
    "this file only marks a database that is on a cluster: call dbaccessor.sqlite3.redirect in this process too, or"
    " replace the file with the output of `dbaccessor export`"
)
HOW_TO_EMPTY: Final = "To start with an empty database, drop its tables and reset its user_version instead"
_BYTES: Final = 1024
_ORIGIN: Final = re.compile(rb"cluster-id=([!-~]*) dqlite-id=(\d+);")
_FILE_MODE: Final = 0o644
_DIRECTORY_MODE: Final = 0o755
_NOTE: Final = "README"
_NOTE_TEXT: Final = (
    "This directory prevents SQLite from creating a local database at a path that dbaccessor.sqlite3.redirect has"
    " redirected to a cluster.\nCall redirect in every process. If you no longer use it, delete this directory.\n"
)


@dataclass(frozen=True)
class Origin:
    """The cluster that has a marker's database, and the Dqlite id of this machine's member, or else of the leader."""

    cluster_id: str
    dqlite_id: int = 0


# The origin of a marker through which no program has reached a cluster yet.
UNUSED: Final = Origin("")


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


def is_local_database(path: Path) -> bool:
    """Return whether the file has other content, unless it could be a marker that this user may not read."""
    return has_other_content(path) and (size(path) != _BYTES or os.access(path, os.R_OK, effective_ids=True))


def is_blocked(path: Path) -> bool:
    return size(_wal_path(path) / _NOTE) is not None


def read_origin(path: Path) -> Origin | None:
    """Return the origin of an existing marker, or None if it only shows that some cluster has the database."""
    with contextlib.suppress(FileNotFoundError):  # It has just been deleted.
        match = _ORIGIN.search(path.read_bytes())
        return None if match is None else Origin(match[1].decode(), int(match[2]))
    return UNUSED


def record_origin(path: Path, origin: Origin) -> None:
    """Update the marker, if there is one. It is overwritten in place, so it keeps its owner and mode."""
    if is_marker(path) and read_origin(path) != origin:
        with path.open("r+b", buffering=0) as file:
            file.write(_content(origin))
            os.fsync(file.fileno())


def place(path: Path, origin: Origin | None = UNUSED) -> None:
    """Write the marker if the file is missing or empty."""
    if not (old_size := size(path)):
        content = _content(origin)
        path.parent.mkdir(parents=True, exist_ok=True)
        _clear_journals(path)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, _FILE_MODE), "wb") as file:
            if old_size is None:
                _share(file.fileno(), _FILE_MODE)
            if not os.fstat(file.fileno()).st_size:
                file.write(content)
    unblock(path)


def block(path: Path) -> None:
    """Leave the path without a file, but keep SQLite from creating a database there."""
    _clear_journals(path)
    _wal_path(path).mkdir(parents=True, exist_ok=True)
    if not is_blocked(path):
        directory = os.open(_wal_path(path), os.O_RDONLY | os.O_NOFOLLOW)  # Root must not change a link's target.
        _share(directory, _DIRECTORY_MODE)
        os.close(directory)
        with (_wal_path(path) / _NOTE).open("w") as note:
            _share(note.fileno(), _FILE_MODE)
            note.write(_NOTE_TEXT)
    if size(path) == 0:  # SQLite leaves an empty file when it fails.
        path.unlink(missing_ok=True)


def unblock(path: Path) -> None:
    if is_blocked(path):
        with contextlib.suppress(FileNotFoundError):  # Another of the program's processes is doing the same.
            (_wal_path(path) / _NOTE).unlink()
            _wal_path(path).rmdir()


def _share(descriptor: int, mode: int) -> None:
    """Let all users read a file despite the umask, because root may run the program before the service's user does."""
    with contextlib.suppress(OSError):  # Some file systems have no modes.
        os.fchmod(descriptor, stat.S_IMODE(os.fstat(descriptor).st_mode) | mode)


def _clear_journals(path: Path) -> None:
    """Move aside the journals of a database that was moved away. SQLite would otherwise apply them to the marker."""
    if has_other_content(path):
        return
    for journal in (_wal_path(path), path.with_name(f"{path.name}-journal")):
        with contextlib.suppress(FileNotFoundError):  # Another of the program's processes is doing the same.
            if not journal.is_file():
                continue
            if not journal.stat().st_size:
                journal.unlink()
                continue
            new_path = journal.rename(journal.with_name(f"{journal.name}.{time.time_ns()}"))
            log.warning(
                "%s belongs to the database that used to be at %s and was renamed to %s: keep it with that database"
                " file",
                journal,
                path,
                new_path,
            )


def _wal_path(path: Path) -> Path:
    return path.with_name(f"{path.name}-wal")


def _content(origin: Origin | None = None) -> bytes:
    record = "" if origin is None else f"cluster-id={origin.cluster_id} dqlite-id={origin.dqlite_id};"
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        db.execute(f"PRAGMA page_size = {_BYTES}")
        db.execute(f"PRAGMA application_id = {int.from_bytes(file_kinds.MARKER_APPLICATION_ID)}")
        db.execute("PRAGMA writable_schema = ON")
        db.execute("INSERT INTO sqlite_master VALUES ('table', ?, ?, 0, 'no SQL')", (REASON, record))
        # A connection that has seen the empty file must notice that its schema has changed.
        db.execute("PRAGMA schema_version = 1")
        return db.serialize()
