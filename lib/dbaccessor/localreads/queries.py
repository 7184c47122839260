"""Runs a query on the copy with Python's sqlite3: never writes, never attaches, and always ends at its deadline.

A query whose outcome might differ from the leader's raises sqlite3.Error, like one that fails.
"""

from __future__ import annotations

import functools
import itertools
import re
import sqlite3
import time
import weakref
from collections.abc import Callable, Generator, Sequence
from pathlib import Path
from typing import Any, Final

from dbaccessor import errors, interruptions
from dbaccessor.dqlite import one_schema, sqlfunctions
from dbaccessor.dqlite.rows import Rows
from dbaccessor.dqlite.statements import Statement
from dbaccessor.dqlite.values import InvalidText, Value
from dbaccessor.dqlite.workarounds import widerows
from dbaccessor.localreads.callbacks import Guard, GuardedSqlite

Part = Sequence[tuple[Any, ...]]
# Each defines one function, aggregate or collation of the program.
Definitions = tuple[Callable[[sqlite3.Connection], object], ...]

PART_ROWS: Final = 1000
_PROGRESS_STEPS: Final = 50_000  # About a millisecond.
_COLUMNS: Final = (
    "SELECT s.name, c.name FROM sqlite_schema AS s, pragma_table_xinfo(s.name) AS c"
    " WHERE s.type = 'table' AND s.rootpage AND "
)
# libdqlite changes the values of such columns (`dbaccessor.dqlite.workarounds.columntypes`).
_SPECIAL_COLUMNS: Final = f"{_COLUMNS} upper(c.type) IN ('BOOLEAN', 'DATE', 'DATETIME', 'TIMESTAMP')"
# Reading one converts a value to the column's type, and so may print a number.
_VIRTUAL_COLUMNS: Final = f"{_COLUMNS} c.hidden = 2"
_ANY_VIEW: Final = "SELECT 1 FROM sqlite_schema WHERE type = 'view' LIMIT 1"
# Two SQLites count as the same if this gives the same row on both.
BUILD: Final = (
    "SELECT sqlite_version(), x'61' LIKE 'a', 'a' LIKE 'A', upper('ä'), CAST(0.1 + 0.2 AS TEXT),"
    " sqlite_compileoption_used('ENABLE_FTS3_PARENTHESIS')"
)
# Versions differ in how they print, round and sum numbers, and in much else. They agree on finding and comparing
# values of one type, and on these functions. The last ones are in Python.
_SAME_IN_ALL: Final = re.compile(r"(count|min|max|abs|typeof|nullif|row_number|(dense_)?rank|regexp|django_\w+)\(.*")
_COMPUTING: Final = re.compile(r"Real|Cast|Concat|VOpen|Function|PureFunc|Agg(Step|Inverse|Value|Final)\d?")
# A comparison may convert a real to a text, or such a text to a real. 3.40 and 3.53 differ even about '69.195411'.
_REAL_TEXT: Final = re.compile(r"\s*[-+]?((\d*\.\d*|\d{19,})(e[-+]?\d+)?|\d+e[-+]?\d+)\s*", re.IGNORECASE)
_MAX_JUDGED: Final = 1024


class OtherSchema(Exception):
    """The copy is behind or ahead of the schema that the caller has asked for."""


class PartWithInvalidText(list[tuple[Any, ...]]):
    """No other part has an InvalidText."""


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
    """One connection to a database's copy, for one query at a time. The constructor raises sqlite3.Error.

    With `is_other_build`, it runs only the queries on which all builds of SQLite agree.
    """

    def __init__(self, path: Path, definitions: Definitions, is_other_build: bool = False) -> None:
        self._is_other_build = is_other_build
        self._is_portable: dict[str, bool] = {}  # For the present schema.
        self._guard = guard = Guard()
        self.is_open = True
        self._schema_version: tuple[int] | None = None
        self._is_like_the_leader = False
        self._has_views = False
        self._has_definitions = bool(definitions)
        self._sqlite = db = GuardedSqlite(f"{path.as_uri()}?mode=ro", timeout=0.1, uri=True, check_same_thread=False)
        db.guard = guard
        try:
            db.execute("PRAGMA query_only = ON")
            db.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
            sqlfunctions.define_on(db)
            for define in definitions:
                define(db)
            self._check_schema()  # This opens the write-ahead log.
        except BaseException:
            db.close()
            guard.raise_cause()
            raise
        db.set_progress_handler(guard.progress_handler, _PROGRESS_STEPS)

    def close(self) -> None:
        self._sqlite.close()
        self.is_open = False

    def run(
        self,
        statement: Statement,
        values: tuple[Value, ...],
        seconds: float,
        is_given_up: Callable[[], bool],
        done: Callable[[], None],
        schema_version: int | None = None,
    ) -> Rows:
        """Return the result. Call `done` when this connection is free again, also after an error of the query.

        `seconds` counts only the time in SQLite. Raises NotReady after it, and sqlite3.Error. With
        `schema_version`, raises OtherSchema unless the result is of that version.
        Any other exception closes the connection.
        """
        guard, cursor = self._guard, None
        guard.deadline, guard.is_given_up = time.monotonic() + seconds, is_given_up
        try:
            given = statement.as_given(values)
            if self._is_other_build and any(map(_is_real, values)):
                raise sqlite3.NotSupportedError("the leader's SQLite may convert this value in another way")
            self._refresh_schema()
            self._require_schema(schema_version)
            self._require_portable(statement.sql, given)
            cursor = self._sqlite.execute(statement.sql, given)
            first = self._fetch(cursor)
            columns = tuple([column[0] for column in cursor.description or ()])
            if guard.has_compiled:
                self._check_schema()
                self._require_portable(statement.sql, given)
            self._require_schema(schema_version)
            if not self._is_like_the_leader or len(columns) > widerows.MAX_COLUMNS:
                raise sqlite3.NotSupportedError("only the leader gives this query's result")
            guard.raise_cause()
        except BaseException as error:
            self._fail(error, cursor, done)
            raise
        if len(first) < PART_ROWS:
            done()
            return Rows(columns, tuple(first))
        parts = self._stream(cursor, first, guard.deadline - time.monotonic(), done)
        next(parts)  # From now on, the generator cleans up even if it is dropped.
        return Streamed(columns, Parts(parts))

    def _stream(self, cursor: sqlite3.Cursor, part: Part, seconds: float, done: Callable[[], None]) -> Generator[Part]:
        try:
            yield ()
            while len(part) == PART_ROWS:
                yield part
                self._guard.deadline = time.monotonic() + seconds
                part = self._fetch(cursor)
                seconds = self._guard.deadline - time.monotonic()
        except GeneratorExit:
            cursor.close()
            done()
            raise
        except BaseException as error:
            raise translate(self._fail(error, cursor, done)) from error
        cursor.close()
        done()
        yield part

    def _fail(self, error: BaseException, cursor: sqlite3.Cursor | None, done: Callable[[], None]) -> sqlite3.Error:
        """End a query that has raised `error`. Return that if it is SQLite's own. Otherwise raise the true cause."""
        if cursor is not None:
            cursor.close()
        try:
            if not isinstance(error, sqlite3.Error) or interruptions.is_from_handler(error):
                raise error
            self._guard.raise_cause(error)
        except (errors.DbAccessorError, OtherSchema):
            done()
            raise
        except BaseException:
            self.close()  # The exception may have left it in any state.
            raise
        done()
        return error

    def _fetch(self, cursor: sqlite3.Cursor) -> Part:
        rows: list[tuple[Any, ...]] = []
        try:
            rows.extend(itertools.islice(cursor, PART_ROWS))
        except sqlite3.OperationalError as error:
            if not str(error).startswith("Could not decode to UTF-8"):
                raise
            rows = PartWithInvalidText(rows)
            self._sqlite.text_factory = _decode  # The cursor is still at that row.
            try:
                rows.extend(itertools.islice(cursor, PART_ROWS - len(rows)))
            finally:
                self._sqlite.text_factory = str
        return rows

    def _require_portable(self, sql: str, given: Any) -> None:
        """The compiled program also shows what views compute."""
        if self._is_other_build and sql not in self._is_portable:
            if len(self._is_portable) >= _MAX_JUDGED:
                self._is_portable.clear()
            # SQLite would reuse an EXPLAIN of the same text after a change of the schema.
            program = self._sqlite.execute(f"/* {self._schema_version} */ EXPLAIN {sql}", given).fetchall()
            computed = (str(operand) for _, code, _, _, _, operand, *_ in program if _COMPUTING.fullmatch(code))
            has_real = any(_is_real(operand) for _, _, _, _, _, operand, *_ in program)
            self._is_portable[sql] = all(map(_SAME_IN_ALL.fullmatch, computed)) and not has_real
        if self._is_other_build and not self._is_portable[sql]:
            raise sqlite3.NotSupportedError("the leader's SQLite may compute another result")

    def _require_schema(self, version: int | None) -> None:
        if version is not None:
            self._check_schema()
            if self._schema_version != (version,):
                raise OtherSchema

    def _refresh_schema(self) -> None:
        """Notice a migration that the query itself might miss (`dbaccessor.dqlite.one_schema`).

        Without views, a query opens a table or fails. Without definitions, the leader answers a query that fails.
        """
        if self._has_views or self._has_definitions or self._guard.has_compiled:
            self._sqlite.execute(one_schema.REFRESH_SQL)
            if self._guard.has_compiled:
                self._check_schema()

    def _check_schema(self) -> None:
        """Call this after SQLite has compiled a statement, which it does again after each change of the schema."""
        self._guard.allows_all = True
        try:
            (version,) = self._sqlite.execute("PRAGMA schema_version").fetchall()
            if version != self._schema_version:
                self._is_portable.clear()
                self._is_like_the_leader = not self._sqlite.execute(_SPECIAL_COLUMNS).fetchall()
                if self._is_other_build:
                    self._guard.denied_columns = set(self._sqlite.execute(_VIRTUAL_COLUMNS))
                self._has_views = bool(self._sqlite.execute(_ANY_VIEW).fetchall())
                # This also makes SQLite compile the cached statements again, even those that open no table.
                self._sqlite.set_authorizer(self._guard.authorizer)
            self._schema_version, self._guard.has_compiled = version, False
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


def _is_real(value: Value) -> bool:
    return isinstance(value, float) or (isinstance(value, str) and _REAL_TEXT.fullmatch(value) is not None)


def _decode(data: bytes) -> str | InvalidText:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return InvalidText(data)
