"""The drop-in cursor class, which is also a subclass of `sqlite3.Cursor`."""

from __future__ import annotations

import _sqlite3  # `redirect` replaces `sqlite3.Cursor`.
import contextlib
import functools
import sqlite3
from typing import Any

from dbaccessor.dbapi import cursor
from dbaccessor.dbapi.exceptions import ProgrammingError
from dbaccessor.dbapi.stand_in import subclasses
from dbaccessor.sql import tokens
from dbaccessor.sql.parameters import Parameters


class EmptyDatabase(sqlite3.Connection):
    """The connection behind a `Cursor`'s C base class. It has no tables, and rejects writes.

    `sqlite3.Row(cursor, values)` reads the column names from the C cursor, and crashes if that is uninitialized.
    """

    def __init__(self) -> None:
        super().__init__(":memory:", check_same_thread=False)
        self.execute("PRAGMA query_only = ON")

    def __del__(self) -> None:
        """Suppress the ResourceWarning. sqlite3 closes the database anyway."""


class Cursor(cursor.Cursor, sqlite3.Cursor):  # type: ignore[misc]
    """A cursor with the same attributes as sqlite3's."""

    # These hide the read-only attributes of the C type.
    description = None
    rowcount = -1

    _connection: Any = None
    # A subclass may call `sqlite3.Cursor.fetchall(self)`. That must fail, instead of finding no rows.
    _closed_database: EmptyDatabase | None = None

    def __init__(self, connection: Any) -> None:
        if not getattr(connection, "like_sqlite3", False):
            raise TypeError(f"this cursor requires a dbaccessor.sqlite3 connection, not {type(connection).__name__}")
        if type(self) is Cursor:
            # Only `cursor` prunes references to dead cursors.
            connection._empty_database.cursor(self._initialize_c_part)
        else:
            self._closed_database = EmptyDatabase()
            self._initialize_c_part(self._closed_database)
            self._closed_database.close()
        super().__init__(connection)

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:  # type: ignore[override]
        super().execute(sql, parameters)
        if self._columns:
            with self._connection._lock:
                self._name_columns_in_c_part()
        return self

    def executescript(self, script: str) -> Cursor:
        """Run a script. As in sqlite3, the cursor keeps its last result."""
        self._check_open()
        self._connection._runner.preparer.limits.check_length(script)
        if b"\0" in script.encode():
            raise ValueError("embedded null character")
        self._connection._run_script(script)
        return self

    def close(self) -> None:
        self._check_initialized()
        self._connection._check_open()
        super().close()

    def _initialize_c_part(self, database: sqlite3.Connection) -> Cursor:
        _sqlite3.Cursor.__init__(self, database)
        return self

    def _name_columns_in_c_part(self) -> None:
        if self._closed_database is None:
            _sqlite3.Cursor.execute(self, _query_with(self._columns))
            return
        with contextlib.closing(self._closed_database) as database:
            EmptyDatabase.__init__(database)
            _sqlite3.Cursor.execute(self, _query_with(self._columns))

    def _check_open(self) -> None:
        self._check_initialized()
        super()._check_open()

    def _check_initialized(self) -> None:
        if self._connection is None:
            raise ProgrammingError(f"Base Cursor.__init__ not called. {subclasses.REMEDY}")


@functools.lru_cache(256)
def _query_with(columns: tuple[str, ...]) -> str:
    return f"SELECT {', '.join(f'0 AS {tokens.quoted(name)}' for name in columns)} WHERE 0"
