"""Chooses the SQLite library that this process uses for the replica: the engine's if available, or else Python's.

A process must use only one library for these files, because POSIX locks belong to the whole process. Two libraries
would not see each other's locks, and each would drop the other's locks when it closes a file.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Protocol

from dbaccessor.client.local_reads import engine_sqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import Part
from dbaccessor.dqlite import library_file
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import temporary_files

# This query shows the version of SQLite, and the compile options that change results. Two libraries count as the same
# build if they return the same row.
BUILD_QUERY: Final = (
    "SELECT sqlite_version(), x'61' LIKE 'a', 'a' LIKE 'A', upper('ä'), CAST(0.1 + 0.2 AS TEXT),"
    " sqlite_compileoption_used('ENABLE_FTS3_PARENTHESIS')"
)


class Sqlite(Protocol):
    """A connection of either library. It also has sqlite3's four methods that define functions and collations.

    The methods raise sqlite3.Error. If a callback has ended the query, they raise the callback's exception.
    """

    def authorize(self) -> None:
        """Ask the Guard about every statement from now on. SQLite then compiles its cached statements again."""

    def query(self, sql: str) -> Part:
        """Run a statement, and return all its rows. This also works while a query of `start` is unfinished."""

    def start(self, statement: Statement, values: tuple[Value, ...]) -> tuple[Part, tuple[str, ...]]:
        """Start a query. Return the first part of its result, and the names of its columns."""

    def declared_types(self) -> tuple[str, ...] | None:
        """Return the declared types of the last statement's columns, or None if this library cannot report them."""

    def fetch(self) -> Part:
        """Return the next part of the started query. The last part has fewer than PART_ROWS rows."""

    def end(self) -> None:
        """End the started query before its last part, or after an error."""

    def close(self) -> None: ...


# Opens a connection. The arguments are the database's URI, the seconds to wait for a lock, and the connection's guard.
Connect = Callable[[str, float, Guard], Sqlite]


@functools.cache
def chosen() -> Connect:
    """Return the function that opens a connection with this process's library."""
    path = library_file.path()
    if path != library_file.SONAME:  # The bare name means the distribution's libdqlite.
        engine = engine_sqlite.load(path)
        if engine is not None:
            return functools.partial(engine_sqlite.EngineSqlite, engine)
    from dbaccessor.unpatched.python_sqlite import PythonSqlite

    return PythonSqlite


@functools.cache
def build() -> tuple[Any, ...]:
    """Return the chosen library's row for BUILD_QUERY. Its first value is the version of SQLite."""
    connect = chosen()
    with contextlib.closing(connect(":memory:", 0, Guard())) as connection:
        return connection.query(BUILD_QUERY)[0]


@functools.cache
def reports_declared_types() -> bool:
    connect = chosen()
    with contextlib.closing(connect(":memory:", 0, Guard())) as connection:
        connection.query("SELECT 1")
        return connection.declared_types() is not None


def ensure_temporary_folder(state_dir: Path) -> None:
    """Call `temporary_files.fall_back_to`, and apply it to the chosen library, which a node also uses."""
    if directory := temporary_files.fall_back_to(state_dir):
        connect = chosen()
        with contextlib.closing(connect(":memory:", 0, Guard())) as connection:
            connection.query(temporary_files.pragma(directory))
