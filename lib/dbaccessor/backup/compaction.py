"""Shrinks a backup's copy of a database to about the size of its live data."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

from dbaccessor.backup import archive, sqlite_files

_MIN_FILE_BYTES: Final = 1 << 20
# Ordinary inserts leave up to a third of a b-tree unused. Rewriting for that would slow down every backup.
_MIN_USED_FRACTION: Final = 2 / 3


def compact_if_sparse(name: str, file: Path) -> None:
    """Rewrite the file if much of it is unused. Raises sqlite3.Error, BadArchive or OSError."""
    size_bytes = file.stat().st_size
    if size_bytes >= _MIN_FILE_BYTES and _used_bytes(file) < _MIN_USED_FRACTION * size_bytes:
        archive.check_database(name, file)  # VACUUM could turn damage into a valid file that lacks rows.
        sqlite_files.compact(name, file)


def _used_bytes(file: Path) -> float:
    with closing(archive.open_database(file)) as database:
        try:
            cursor = database.execute("SELECT total(pgsize - unused) FROM dbstat WHERE aggregate = TRUE")
        except sqlite3.OperationalError:  # Not every SQLite has dbstat.
            cursor = database.execute(
                "SELECT (page_count - freelist_count) * ? FROM pragma_page_count, pragma_freelist_count",
                (archive.PAGE_BYTES,),
            )
        return float(cursor.fetchone()[0])
