"""Copies the SQLite file that is to be imported, without changing it or creating any file in its directory."""

from __future__ import annotations

import shutil
import sqlite3
import struct
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.state import free_space

# The page size, the format version, the page count and the number of free pages.
_HEADER: Final = struct.Struct(">16xHxB8xI4xI")
_WAL_VERSION: Final = 2
_SUFFIXES: Final = ("", "-wal", "-journal")


def live_bytes(source: Path) -> int:
    """Return the size of the pages in use, according to the header, which may lag behind a write-ahead log."""
    page_bytes, _, pages, free_pages = _read_header(source)
    return min(pages * page_bytes, source.stat().st_size) - free_pages * page_bytes


def copy(source: Path, target: Path) -> None:
    """Write the committed contents of `source` to `target`. Raises Refused, sqlite3.Error or OSError."""
    source = source.resolve()  # SQLite keeps its other files next to a link's target.
    _check_room(source, target.parent)
    if _would_create_files(source) or not _copy_with_sqlite(source, target):
        _copy_files(source, target)


def _read_header(source: Path) -> tuple[int, int, int, int]:
    with source.open("rb") as file:
        page_bytes, version, pages, free_pages = _HEADER.unpack(file.read(_HEADER.size).ljust(_HEADER.size, b"\0"))
    return 65536 if page_bytes == 1 else page_bytes, version, pages, free_pages


def _check_room(source: Path, folder: Path) -> None:
    """Raise Refused unless the disk, which a running member may use too, can hold the copy and a compacted one."""
    needed_bytes = sum(size for size, *_ in _read_versions(source).values()) + live_bytes(source) + free_space.MIN_BYTES
    if (free_bytes := shutil.disk_usage(folder).free) < needed_bytes:
        raise errors.Refused(
            f"preparing it needs {needed_bytes >> 20} MiB in {folder.parent}, where {free_bytes >> 20} MiB are free:"
            " free up space there"
        )


def _would_create_files(source: Path) -> bool:
    """Return whether even a read-only connection would create the `-wal` or `-shm` file.

    That fails in a read-only directory. Elsewhere, the files would remain, and lock out the database's owner.
    """
    _, version, _, _ = _read_header(source)
    if Path(f"{source}-wal").exists():
        return not Path(f"{source}-shm").exists()
    return version == _WAL_VERSION


def _copy_with_sqlite(source: Path, target: Path) -> bool:
    """Copy a snapshot, even if a program is writing. Return False if the file must be recovered from a crash first."""
    try:
        with (
            closing(sqlite3.connect(f"{source.as_uri()}?mode=ro&readonly_shm=1", uri=True)) as original,
            closing(sqlite3.connect(target)) as database,
        ):
            database.execute("PRAGMA synchronous = OFF")  # The file is temporary.
            # Unlike this, backup() would wait forever for a lock. Neither parses the schema, which may be huge.
            original.execute("BEGIN").execute("PRAGMA schema_version")
            original.backup(database)
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_READONLY:
            raise
        return False
    return True


def _copy_files(source: Path, target: Path) -> None:
    """Copy a database that no program has open, and apply its write-ahead log or hot journal to the copy."""
    versions = _read_versions(source)
    for suffix in versions:
        with suppress(FileNotFoundError):  # The comparison reports it.
            shutil.copyfile(f"{source}{suffix}", f"{target}{suffix}")
    if _read_versions(source) != versions:
        raise errors.Refused("it changed while it was being copied: stop the program that uses it, and try again")
    with closing(sqlite3.connect(target)) as database:
        database.execute("PRAGMA schema_version")


def _read_versions(source: Path) -> dict[str, tuple[int, int, int]]:
    """Return the size, modification time and inode of each of the database's files, by suffix."""
    versions = {}
    for suffix in _SUFFIXES:
        with suppress(FileNotFoundError):
            status = Path(f"{source}{suffix}").stat()
            versions[suffix] = (status.st_size, status.st_mtime_ns, status.st_ino)
    return versions
