"""Runs a query on the copy: never writes, never attaches, and always ends at its deadline.

A query whose outcome might differ from the leader's raises sqlite3.Error, like one that fails.
"""

from __future__ import annotations

import functools
import itertools
import sqlite3
import time
import weakref
from collections.abc import Callable, Generator, Sequence
from pathlib import Path
from typing import Any, Final, Protocol

from dbaccessor import errors
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.dqlite import udf_loader
from dbaccessor.dqlite.protocol import pipeline
from dbaccessor.sql import wide_rows
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import InvalidText, Value
from dbaccessor.support import interruptions

Part = Sequence[tuple[Any, ...]]
# Each defines one function, aggregate or collation of the program, with a method of sqlite3's connection.
Definitions = tuple[Callable[[Any], object], ...]

PART_ROWS: Final = 1000
_BUSY_SECONDS: Final = 0.1
# libdqlite changes the values of such columns (`dbaccessor.sql.column_types`).
_SPECIAL_COLUMNS: Final = (
    "SELECT 1 FROM sqlite_schema AS s, pragma_table_xinfo(s.name) AS c"
    " WHERE s.type = 'table' AND s.rootpage AND upper(c.type) IN ('BOOLEAN', 'DATE', 'DATETIME', 'TIMESTAMP')"
)
_ANY_VIEW: Final = "SELECT 1 FROM sqlite_schema WHERE type = 'view' LIMIT 1"

# The connections whose results are being read. If such a result is in a reference cycle, the garbage collector would
# otherwise finalize its connection too, although that goes back into use.
_streaming: set[CopyConnection] = set()


class Sqlite(Protocol):
    """A connection of one SQLite library. It also has sqlite3's four methods that define functions and collations.

    The methods raise sqlite3.Error, and the exception with which a callback has ended the query.
    """

    def authorize(self) -> None:
        """Ask the Guard about each statement from now on. This also compiles the cached statements again."""

    def query(self, sql: str) -> Part:
        """Return all rows of a statement. A query of `start` may be unfinished meanwhile."""

    def start(self, statement: Statement, values: tuple[Value, ...]) -> tuple[Part, tuple[str, ...]]:
        """Return the first part of the result, and the names of its columns."""

    def fetch(self) -> Part:
        """Return the next part. The last one has fewer than PART_ROWS."""

    def end(self) -> None:
        """End the query before its last part, or after an error."""

    def close(self) -> None: ...


# Takes the database's URI, and the seconds to wait for a lock.
Connect = Callable[[str, float, Guard], Sqlite]


class OtherSchema(Exception):
    """The copy is behind or ahead of the schema that the caller has asked for."""


class PartWithInvalidText(list[tuple[Any, ...]]):
    """Rows with a text that is not UTF-8. No other part has an InvalidText."""


class RowsWithValidText(Rows):
    """A whole result that need not be searched for an InvalidText."""


class Parts:
    """Iterates over the parts of a running query, which keeps the copy's files open."""

    def __init__(self, parts: Generator[Part]) -> None:
        self._parts = parts
        self._is_closed = False

    def __iter__(self) -> Parts:
        return self

    def __next__(self) -> Part:
        part = next(self._parts, None)
        if self._is_closed:
            self._parts.close()
            raise errors.Refused("the connection was closed before all rows were fetched")
        if part is None:
            raise StopIteration
        return part

    def close(self) -> None:
        """End the query. If another thread is fetching a part, that thread ends it."""
        self._is_closed = True
        try:
            self._parts.close()
        except ValueError as error:
            if "already executing" not in str(error):
                raise


class Streamed(Rows):
    """A result that is still being read. Take either `parts` or `rows`. Both may raise DbAccessorError."""

    parts: Parts

    def __init__(self, columns: tuple[str, ...], parts: Parts) -> None:
        vars(self).update(columns=columns, parts=parts)

    @functools.cached_property
    def rows(self) -> tuple[tuple[Any, ...], ...]:
        return tuple(itertools.chain.from_iterable(self.parts))


class OpenResults:
    """The results that their owner must end when it closes. Thread-safe. It keeps no result alive."""

    def __init__(self) -> None:
        self._parts: weakref.WeakValueDictionary[int, Parts] = weakref.WeakValueDictionary()

    def add(self, rows: Rows) -> Rows:
        if isinstance(rows, Streamed):
            self._parts[id(rows.parts)] = rows.parts
        return rows

    def close(self) -> None:
        for reference in self._parts.valuerefs():
            if (parts := reference()) is not None:
                parts.close()


class CopyConnection:
    """One connection to a database's copy, for one query at a time. The constructor raises sqlite3.Error."""

    def __init__(self, connect: Connect, path: Path, definitions: Definitions) -> None:
        self.is_open = True
        self._guard = Guard()
        self._schema_version: int | None = None
        self._is_like_the_leader = False
        self._has_views = False
        self._has_definitions = bool(definitions)
        self._sqlite = connect(f"{path.as_uri()}?mode=ro", _BUSY_SECONDS, self._guard)
        try:
            self._sqlite.query("PRAGMA query_only = ON")
            udf_loader.define_on(self._sqlite)
            for define in definitions:
                define(self._sqlite)
            self._check_schema()  # This opens the write-ahead log.
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._sqlite.close()
        self.is_open = False

    def run(
        self,
        statement: Statement,
        values: tuple[Value, ...],
        seconds: float,
        is_given_up: Callable[[], bool] | None,
        done: Callable[[], None],
        schema_version: int | None = None,
    ) -> Rows:
        """Return the result. Call `done` when this connection is free again, also after an error of the query.

        `seconds` counts only the time in SQLite. Raises NotReady after it, and sqlite3.Error. With
        `schema_version`, raises OtherSchema unless the result is of that version.
        Any other exception closes the connection.
        """
        guard = self._guard
        guard.deadline = time.monotonic() + seconds
        guard.is_given_up = is_given_up
        try:
            self._refresh_schema()
            self._require_schema(schema_version)
            first, columns = self._sqlite.start(statement, values)
            if guard.has_compiled:
                self._check_schema()
            self._require_schema(schema_version)
            if not self._is_like_the_leader or len(columns) > wide_rows.MAX_COLUMNS:
                raise sqlite3.NotSupportedError("only the leader gives this query's result")
        except BaseException as error:
            self._fail(error, done)
            raise
        if len(first) < PART_ROWS:
            done()
            return (Rows if isinstance(first, PartWithInvalidText) else RowsWithValidText)(columns, tuple(first))
        parts = self._stream(first, guard.deadline - time.monotonic(), done)
        next(parts)  # From now on, the generator cleans up even if it is dropped.
        return Streamed(columns, Parts(parts))

    def _stream(self, part: Part, seconds: float, done: Callable[[], None]) -> Generator[Part]:
        try:
            _streaming.add(self)
            yield ()
            while len(part) == PART_ROWS:
                yield part
                self._guard.deadline = time.monotonic() + seconds
                part = self._sqlite.fetch()
                seconds = self._guard.deadline - time.monotonic()
            _streaming.discard(self)
        except GeneratorExit:
            self._end()
            done()
            raise
        except BaseException as error:
            raise translate(self._fail(error, done)) from error
        done()
        yield part

    def _end(self) -> None:
        _streaming.discard(self)
        self._sqlite.end()

    def _fail(self, error: BaseException, done: Callable[[], None]) -> sqlite3.Error:
        """End a query that has raised `error`. Return that if it is SQLite's own, and otherwise raise it."""
        self._end()
        is_foreseen = isinstance(error, sqlite3.Error | errors.DbAccessorError | OtherSchema)
        if not is_foreseen or interruptions.is_from_handler(error):
            self.close()  # The exception may have left it in any state.
            raise error
        done()
        if not isinstance(error, sqlite3.Error):
            raise error
        return error

    def _require_schema(self, version: int | None) -> None:
        if version is not None:
            self._check_schema()
            if self._schema_version != version:
                raise OtherSchema

    def _refresh_schema(self) -> None:
        """Notice a migration that the query itself might miss (`dbaccessor.dqlite.protocol.pipeline`).

        Without views, a query opens a table or fails. Without definitions, the leader answers a query that fails.
        """
        if self._has_views or self._has_definitions or self._guard.has_compiled:
            self._sqlite.query(pipeline.REFRESH_SQL)
            if self._guard.has_compiled:
                self._check_schema()

    def _check_schema(self) -> None:
        """Call this after SQLite has compiled a statement, which it does again after each change of the schema."""
        self._guard.allows_all = True
        try:
            ((version,),) = self._sqlite.query("PRAGMA schema_version")
            if version != self._schema_version:
                self._is_like_the_leader = not self._sqlite.query(_SPECIAL_COLUMNS)
                self._has_views = bool(self._sqlite.query(_ANY_VIEW))
                self._sqlite.authorize()  # SQLite itself would keep the cached statements that open no table.
            self._schema_version = version
            self._guard.has_compiled = False
        finally:
            self._guard.allows_all = False


def translate(error: sqlite3.Error) -> errors.DbAccessorError:
    """Return the error that the leader would have given."""
    code = getattr(error, "sqlite_errorcode", errors.ERROR)
    if code == errors.FULL:
        return errors.Refused(
            f"{error} (code {code}); the query has filled this machine's temporary directory", code=code
        )
    return errors.from_failure(code, str(error), changes=False)


def decode_text(data: bytes) -> str | InvalidText:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return InvalidText(data)
