"""Opens the replica with the engine's SQLite. A client-only installation has no engine, and so no local reads.

A process must use only one library for these files, because POSIX locks belong to the whole process. Two libraries
would not see each other's locks, and each would drop the other's locks when it closes a file.
"""

from __future__ import annotations

import contextlib
import functools
from pathlib import Path
from typing import Any, Final

from dbaccessor.client.local_reads import engine_sqlite
from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.support import temporary_files

# This query shows the version of SQLite, and the compile options that change results. Two libraries count as the same
# build if they return the same row.
BUILD_QUERY: Final = (
    "SELECT sqlite_version(), x'61' LIKE 'a', 'a' LIKE 'A', upper('ä'), CAST(0.1 + 0.2 AS TEXT),"
    " sqlite_compileoption_used('ENABLE_FTS3_PARENTHESIS')"
)


def has_engine() -> bool:
    return engine_sqlite.load() is not None


def connect(uri: str, busy_seconds: float, guard: Guard) -> EngineSqlite:
    """Open a database, waiting up to `busy_seconds` for any lock. This requires the engine."""
    engine = engine_sqlite.load()
    assert engine is not None
    return EngineSqlite(engine, uri, busy_seconds, guard)


@functools.cache
def build() -> tuple[Any, ...]:
    """Return the engine's row for BUILD_QUERY. Its first value is the version of SQLite."""
    with contextlib.closing(connect(":memory:", 0, Guard())) as connection:
        return connection.query(BUILD_QUERY)[0]


def ensure_temporary_folder(state_dir: Path) -> None:
    """Call `temporary_files.fall_back_to`, and apply it to the engine, which a node also uses."""
    if (directory := temporary_files.fall_back_to(state_dir)) and has_engine():
        with contextlib.closing(connect(":memory:", 0, Guard())) as connection:
            connection.query(temporary_files.pragma(directory))
