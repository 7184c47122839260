"""Runs queries on one database file of the replica. A query cannot write or attach, and always ends at its deadline.

If the result could differ from the leader's, the query raises sqlite3.Error, as if it had failed. The caller then sends
it to the leader.
"""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.local_reads import library, sqlite_errors
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import (
    PART_ROWS,
    Definitions,
    LocalQuery,
    Part,
    PartIterator,
    PartWithInvalidText,
    RowsWithValidText,
    Streamed,
)
from dbaccessor.dqlite import udf_loader
from dbaccessor.dqlite.protocol import pipeline
from dbaccessor.sql import internal_tables
from dbaccessor.sql.internal_tables import FENCE
from dbaccessor.sql.rows import Rows
from dbaccessor.support import interruptions

_BUSY_SECONDS: Final = 0.1
_FIND_VIEW: Final = "SELECT 1 FROM sqlite_schema WHERE type = 'view' LIMIT 1"
_FIND_FENCE: Final = f"SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = '{FENCE}'"

# This set keeps a connection alive while its result is streamed. A program may drop a result that is part of a
# reference cycle. The garbage collector would then close the connection, although it has just returned to the pool.
_streaming: set[ReplicaConnection] = set()


class OtherIncarnation(sqlite3.NotSupportedError):
    """The database has been deleted or replaced since the connection's previous query."""


class ReplicaConnection:
    """A read-only SQLite connection to one database of the replica. It runs one query at a time.

    `incarnation` identifies the content that the next query may read (`dbaccessor.client.aio.namespaces`). The
    constructor raises sqlite3.Error.
    """

    is_between_statements = False  # It is always running a query while it is out of its pool.

    def __init__(self, path: Path, definitions: Definitions = ()) -> None:
        self.is_open = True
        self.incarnation = ""
        self._guard = Guard()
        self._has_definitions = bool(definitions)
        self._schema_version: int | None = None
        self._has_views = False
        self._sqlite = library.connect(f"{path.as_uri()}?mode=ro", _BUSY_SECONDS, self._guard)
        try:
            self._sqlite.query("PRAGMA query_only = ON")
            udf_loader.define_on(self._sqlite)
            for define in definitions:
                define(self._sqlite)
            self._inspect_schema()  # This first read also opens the write-ahead log.
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._sqlite.close()
        self.is_open = False

    def run(self, query: LocalQuery, release: Callable[[], None]) -> Rows:
        """Run a query, and return its result. The connection must have been opened with the query's definitions.

        This method calls `release` as soon as the connection can run another query. For a `Streamed` result, that is
        when the program has fetched, closed or dropped it. It also calls `release` after these errors:

        - sqlite3.Error if the query has failed, or if only the leader can answer it
        - OtherIncarnation, after updating `incarnation`
        - NotReady if the query has timed out or was cancelled, and Refused if it has exceeded another limit

        Any other exception closes the connection instead.
        """
        guard = self._guard
        guard.deadline = time.monotonic() + query.timeout_seconds
        guard.is_cancelled = query.is_cancelled
        incarnation = self.incarnation
        try:
            self._refresh_schema()
            first_part, columns = self._sqlite.start(query.statement, query.values)
            if query.take_types is not None:
                query.take_types(self._sqlite.declared_types())
            if guard.has_compiled:
                self._inspect_schema()
            if self.incarnation != incarnation:
                raise OtherIncarnation("the database has been deleted or replaced")
        except BaseException as error:
            self._end_failed_query(error, release)
            raise
        if len(first_part) < PART_ROWS:
            release()
            if isinstance(first_part, PartWithInvalidText):
                return Rows(columns, tuple(first_part))
            return RowsWithValidText(columns, tuple(first_part))
        parts = self._stream(first_part, guard.deadline - time.monotonic(), release)
        next(parts)  # This enters the generator's `try`. From now on, it cleans up even if the program drops it.
        return Streamed(columns, PartIterator(parts))

    def _stream(self, part: Part, seconds_left: float, release: Callable[[], None]) -> Generator[Part]:
        """Yield an empty part, which `run` consumes, and then `part` and the remaining parts."""
        try:
            _streaming.add(self)
            yield ()
            while len(part) == PART_ROWS:
                yield part
                self._guard.deadline = time.monotonic() + seconds_left
                part = self._sqlite.fetch()
                seconds_left = self._guard.deadline - time.monotonic()
            _streaming.discard(self)
        except GeneratorExit:
            self._end_query()
            release()
            raise
        except BaseException as error:
            self._end_failed_query(error, release)
            # The program already has some rows, so it is too late to send the query to the leader.
            if isinstance(error, sqlite3.Error) and not interruptions.is_from_handler(error):
                raise sqlite_errors.to_client_error(error) from error
            raise
        release()
        yield part

    def _end_query(self) -> None:
        _streaming.discard(self)
        self._sqlite.end()

    def _end_failed_query(self, error: BaseException, release: Callable[[], None]) -> None:
        """Release the connection after an ordinary error. Close it after any other, because its state is unknown."""
        self._end_query()
        is_ordinary = isinstance(error, sqlite3.Error | errors.DbAccessorError)
        if is_ordinary and not interruptions.is_from_handler(error):
            release()
        else:
            self.close()

    def _refresh_schema(self) -> None:
        """Make SQLite load the current schema, if the next query might otherwise use an outdated one.

        SQLite notices a migration only when a statement opens a table. So most queries need no refresh: they either
        open a table, or they fail on the old schema, and the leader then answers them. There are two exceptions. A
        query of a view may succeed without opening any table. And a query with definitions cannot go to the leader.

        `has_compiled` is still set here if the previous query has failed before the schema was inspected.
        """
        if self._has_views or self._has_definitions or self._guard.has_compiled:
            self._sqlite.query(pipeline.REFRESH_SQL)
            if self._guard.has_compiled:
                self._inspect_schema()

    def _inspect_schema(self) -> None:
        """Update what this connection knows about the schema.

        Call this whenever SQLite has compiled a statement. After a migration, SQLite compiles its cached statements
        again, so that is a cheap sign that the schema may have changed.
        """
        self._guard.allows_all = True
        try:
            version = self._sqlite.query("PRAGMA schema_version")[0][0]
            if version != self._schema_version:
                self._has_views = bool(self._sqlite.query(_FIND_VIEW))
                self.incarnation = self._read_incarnation()  # It only changes together with the schema.
                # This also discards the cached statements that open no table, which SQLite itself would keep.
                self._sqlite.authorize()
            self._schema_version = version
            self._guard.has_compiled = False
        finally:
            self._guard.allows_all = False

    def _read_incarnation(self) -> str:
        # Python would swallow a KeyboardInterrupt that arrives while it closes an unfinished generator.
        fences = [sql for (sql,) in self._sqlite.query(_FIND_FENCE) if internal_tables.is_own(sql)]
        rows = self._sqlite.query(f"SELECT incarnation FROM {FENCE}") if fences else []
        return str(rows[0][0]) if rows else ""
