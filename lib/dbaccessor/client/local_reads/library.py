"""Chooses the one SQLite library with which this process opens copies: the engine's, or else Python's.

There must be only one, because POSIX locks belong to the process. Two libraries would not see each other's locks, and
each would drop the other's when it closes a file.
"""

from __future__ import annotations

import contextlib
import functools
from typing import Any, Final

from dbaccessor.client.local_reads import engine_sqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import Connect
from dbaccessor.dqlite import library_file

# Two SQLites count as the same build if this gives the same row on both.
BUILD: Final = (
    "SELECT sqlite_version(), x'61' LIKE 'a', 'a' LIKE 'A', upper('ä'), CAST(0.1 + 0.2 AS TEXT),"
    " sqlite_compileoption_used('ENABLE_FTS3_PARENTHESIS')"
)


@functools.cache
def chosen() -> Connect:
    path = library_file.path()
    engine = None if path == library_file.SONAME else engine_sqlite.load(path)
    if engine is not None:
        return functools.partial(engine_sqlite.EngineSqlite, engine)
    from dbaccessor.unpatched.python_sqlite import PythonSqlite

    return PythonSqlite


@functools.cache
def build() -> tuple[Any, ...]:
    """Return this library's row for BUILD. It begins with the version."""
    with contextlib.closing(chosen()(":memory:", 0, Guard())) as db:
        return db.query(BUILD)[0]
