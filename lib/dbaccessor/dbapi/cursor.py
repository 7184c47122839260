"""The PEP 249 cursor. It holds the result of its last statement, and fetches large results in parts."""

from __future__ import annotations

import functools
import itertools
import re
import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, Protocol

from dbaccessor import errors
from dbaccessor.client.local_reads.queries import PartWithInvalidText, RowsWithValidText, Streamed
from dbaccessor.dbapi import conversion, iteration
from dbaccessor.dbapi.counters import LastRowid
from dbaccessor.dbapi.exceptions import OperationalError, ProgrammingError
from dbaccessor.dbapi.transactions import Transactions
from dbaccessor.dqlite.protocol.large_result import LargeRows
from dbaccessor.dqlite.protocol.results import Result, TypedResult
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, all_named, each_named
from dbaccessor.sql.values import InvalidText

Description = tuple[tuple[str, None, None, None, None, None, None], ...]

_EMPTY: Final = re.compile(r"(?:[\s;]|--[^\n]*|/\*.*?\*/)*+", re.DOTALL)
# An iteration switches to a fast path, the shortcut, after this many rows. For fewer, the setup costs more than it
# saves.
_ROWS_BEFORE_SHORTCUT: Final = 8
# A shortcut is valid while these attributes of its cursor keep their values.
_SHORTCUT_DEPENDS_ON: Final = (
    "_rows",
    "row_factory",
    "_connection._closed",
    "_connection.named_rows",
    "_connection.text_factory",
)


class _Connection(Protocol):
    """The subset of `dbaccessor.dbapi.Connection` that a cursor uses."""

    named_rows: bool
    text_factory: Callable[[bytes], object]
    _closed: bool
    _detect_types: int
    _lock: threading.RLock
    _transactions: Transactions

    def _run(self, sql: str, parameters: Parameters) -> tuple[Result, bool]: ...
    def _run_many(self, sql: str, many: Iterable[Parameters]) -> int: ...
    def _run_script(self, script: str) -> None: ...
    def _read_rowid(self, rowid: LastRowid) -> int: ...
    def _check_open(self) -> None: ...
    def _check_thread(self) -> None: ...
    def _translate(self, error: errors.DbAccessorError) -> Exception: ...


class Cursor:
    """A DB-API cursor, which runs statements and holds the last result.

    Use a cursor in one thread at a time. Its attributes are those of sqlite3's cursor.
    """

    _streams = True
    _last_rowid: LastRowid | None = None
    _shared_result: Result | None = None  # The result of which `_show` has taken a part.
    _rows_iterated = 0  # The number of rows that `_next_row` has returned since the last statement or shortcut.

    def __init__(self, connection: _Connection) -> None:
        if not hasattr(connection, "_run"):
            raise TypeError(f"a cursor requires a dbaccessor.dbapi.Connection, not {type(connection).__name__}")
        self._connection = connection
        self.row_factory: Callable[[Any, tuple[Any, ...]], object] | None = None
        self.arraysize = 1
        self.description: Description | None = None
        self.rowcount = -1
        self._rows: Iterator[Any] = iter(())
        self._columns: tuple[str, ...] = ()
        self._converters: list[conversion.Converter | None] = []
        self._convert_row: Callable[[tuple[Any, ...]], tuple[Any, ...]] | None = None
        self._closed = False

    @property
    def connection(self) -> Any:
        return self._connection

    @property
    def lastrowid(self) -> int | None:
        # Read lazily, because a replay must reproduce a rowid once it is read.
        return None if self._last_rowid is None else self._connection._read_rowid(self._last_rowid)

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        self._clear()
        with self._connection._lock:  # Otherwise another thread could insert on this connection first.
            result, counts_rows = self._connection._run(sql, parameters)
            if not _EMPTY.fullmatch(sql):
                self._last_rowid = self._connection._transactions.counters.last_rowid
        self._set_result(result)
        self.rowcount = result.rows_affected if counts_rows else -1
        return self

    def executemany(self, sql: str, many: Iterable[Parameters]) -> Cursor:
        """Run a write once for each set of values. With `autocommit`, all are committed together."""
        self._clear()
        self.rowcount = self._connection._run_many(sql, many)
        return self

    def executescript(self, script: str) -> Cursor:
        """Commit the open transaction. Then run the statements as with `autocommit`, as sqlite3 does."""
        self._clear()
        self._connection._run_script(script)
        return self

    def fetchone(self) -> Any:
        try:
            return self._next_row()
        except StopIteration:
            return None

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return self._fetch_list(self.arraysize if size is None else size)

    def fetchall(self) -> list[Any]:
        return self._fetch_list(None)

    def scalar(self) -> Any:
        """Return the first value of the next row, or None if there is no row."""
        self._check_open()
        row = next(self._rows, None)
        return None if row is None else self._convert(row)[0]

    def close(self) -> None:
        self._connection._check_thread()
        self._closed = True
        self._rows = iter(())
        self._drop_shortcut()

    def setinputsizes(self, sizes: object) -> None:
        """Do nothing, as PEP 249 allows."""

    def setoutputsize(self, size: int, column: int | None = None) -> None:
        """Do nothing, as PEP 249 allows."""

    def __iter__(self) -> Cursor:
        return self

    __next__ = iteration.method_calling("_next_row")

    def __enter__(self) -> Cursor:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _check_open(self) -> None:
        if self._closed:
            raise ProgrammingError("Cannot operate on a closed cursor.")
        self._connection._check_open()

    def _next_row(self) -> Any:
        """Return the next row, or raise StopIteration. For long results, an instance attribute shadows this method."""
        self._check_open()
        self._rows_iterated += 1
        if self._rows_iterated == _ROWS_BEFORE_SHORTCUT:
            self._build_shortcut()
        return next(self._apply_factory(self._values()))

    def _build_shortcut(self) -> None:
        guard = iteration.while_unchanged(self, *_SHORTCUT_DEPENDS_ON)
        self._check_open()  # Another thread may have closed the connection before the guard saw it.
        factory: Any = self.row_factory
        # Converters and other factories refer to the cursor, which would then not end its query when it is dropped.
        if self._values() is self._rows and (factory is None or factory is Row or factory is sqlite3.Row):
            rows = self._apply_factory(self._rows)
            vars(self)["_next_row"] = iteration.guarded(rows, guard=guard, owner=self, fallback="_leave_shortcut")

    def _leave_shortcut(self) -> Any:
        self._drop_shortcut()
        return self._next_row()

    def _drop_shortcut(self) -> None:
        if self._rows_iterated >= _ROWS_BEFORE_SHORTCUT:
            vars(self).pop("_next_row", None)
        self._rows_iterated = 0

    def _clear(self) -> None:
        self._check_open()
        self._drop_shortcut()
        # One line, so that an exception cannot leave part of the last result behind.
        self.description, self.rowcount, self._rows, self._shared_result = None, -1, iter(()), None

    def _show(self, result: Result, rows: Sequence[tuple[Any, ...]], row_count: int) -> None:
        """Take on one write's part of a result. The columns and converters are only prepared for its first part."""
        if result is not self._shared_result:
            self._clear()
            self._set_result(result)
            self._shared_result = result
        self._rows = iter(rows)
        self.rowcount = row_count

    def _set_result(self, result: Result) -> None:
        rows = result.returned
        detect_types = self._connection._detect_types
        count = len(rows.columns)
        self._columns = rows.columns
        self._converters = [None] * count
        if detect_types and count:
            declared_types = result.declared_types if isinstance(result, TypedResult) else ()
            names = rows.columns if detect_types & sqlite3.PARSE_COLNAMES else [""] * count
            self._converters = list(map(conversion.find_converter, names, [*declared_types, *[""] * count]))
            if detect_types & sqlite3.PARSE_COLNAMES:
                self._columns = tuple(map(conversion.plain_name, rows.columns))
        self.description = _describe(self._columns)
        if isinstance(rows, Streamed | LargeRows) and self._streams:
            self._prepare_conversion(checks_text=any(self._converters))  # Otherwise `_stream` checks it.
            self._rows = _stream(rows, self._connection, self._converters)
            return
        try:
            self._rows = iter(rows.rows)
        except errors.DbAccessorError as error:
            raise self._connection._translate(error) from error
        is_valid = isinstance(rows, RowsWithValidText) or not _has_invalid_text(rows.rows)
        self._prepare_conversion(checks_text=not is_valid)

    def _prepare_conversion(self, *, checks_text: bool) -> None:
        self._convert_row = None
        if checks_text or any(self._converters):
            self._convert_row = conversion.row_converter(self._columns, self._converters, checks_text=checks_text)

    def _fetch_list(self, size: int | None) -> list[Any]:
        self._check_open()
        factory: Any = self.row_factory
        if factory is Row or (factory is None and self._connection.named_rows):
            return all_named(self._columns, itertools.islice(self._values(), size))
        return list(itertools.islice(self._apply_factory(self._values()), size))

    def _values(self) -> Iterator[tuple[Any, ...]]:
        """Return the remaining rows as tuples, after applying the converters and `text_factory`."""
        if self._connection.text_factory is not str:
            return map(self._convert, self._rows)
        return self._rows if self._convert_row is None else map(self._convert_row, self._rows)

    def _apply_factory(self, rows: Iterator[tuple[Any, ...]]) -> Iterator[Any]:
        factory: Any = self.row_factory
        if factory is None or factory is Row:
            return each_named(self._columns, rows) if factory or self._connection.named_rows else rows
        if isinstance(factory, type) and issubclass(factory, sqlite3.Row) and self._columns:
            return map(functools.partial(factory, conversion.native_cursor(self._columns)), rows)
        return map(functools.partial(factory, self), rows)

    def _convert(self, row: tuple[Any, ...]) -> tuple[Any, ...]:
        return conversion.convert(row, self._columns, self._converters, self._connection.text_factory)


@functools.lru_cache(256)
def _describe(columns: tuple[str, ...]) -> Description | None:
    return tuple([(name, None, None, None, None, None, None) for name in columns]) or None


def _has_invalid_text(rows: Iterable[tuple[Any, ...]]) -> bool:
    return InvalidText in map(type, itertools.chain.from_iterable(rows))


def _stream(
    rows: Streamed | LargeRows, connection: _Connection, converters: Sequence[conversion.Converter | None]
) -> Iterator[tuple[Any, ...]]:
    """Iterate over a streamed result without referencing the cursor, so that dropping the cursor ends the query."""
    checks_text = not any(converters)  # Otherwise the cursor checks it while it converts each row.
    is_complete = False

    def parts() -> Iterator[Iterable[tuple[Any, ...]]]:
        nonlocal is_complete
        try:
            for part in rows.parts:
                is_marked = isinstance(rows, Streamed)
                is_invalid = isinstance(part, PartWithInvalidText) if is_marked else _has_invalid_text(part)
                if checks_text and connection.text_factory is str and is_invalid:
                    yield map(lambda row: conversion.convert(row, rows.columns, converters, str), part)  # noqa: C417
                else:
                    yield part
        except errors.DbAccessorError as error:
            raise connection._translate(error) from error
        is_complete = True

    def end() -> Any:
        if not is_complete:  # Any exception ends a generator, even Ctrl-C, and the result must not look complete.
            raise OperationalError(
                "an earlier fetch was interrupted and the remaining rows were lost: run the query again"
            )

    return itertools.chain(itertools.chain.from_iterable(parts()), iter(end, None))
