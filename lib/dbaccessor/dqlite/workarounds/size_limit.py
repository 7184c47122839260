"""Keeps a database from growing beyond 5 GiB, where libdqlite would lose a page. `sqlite_hooks` applies the limit.

SQLite skips the page at 1 GiB. `vfsDatabaseGetPage` computes that offset in 32 bits, and so finds it again at 5 GiB.
There it replaces the page that a checkpoint writes by uninitialised memory. Loading a snapshot does not pass that code,
so a larger database can be restored and read.

Versions: read in the source of 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: the library computes the offset in 64 bits
"""

from __future__ import annotations

from typing import Final

PAGE_BYTES: Final = 4096
MAX_BYTES = 5 << 30
# For a connection that never commits, and needs new pages also in a full database.
LIFT: Final = "PRAGMA max_page_count = 1073741823"


def pragma() -> bytes:
    return b"PRAGMA max_page_count = %d" % (MAX_BYTES // PAGE_BYTES)


def warning(name: str, size_bytes: int) -> str | None:
    """Return what the owner of a restored or imported database must know about its size."""
    if size_bytes < MAX_BYTES:
        return None
    return (
        f"{name}: cannot grow, because it has {size_bytes >> 20} MiB, and the limit is {MAX_BYTES >> 20} MiB:"
        " delete rows, or move tables to another database"
    )
