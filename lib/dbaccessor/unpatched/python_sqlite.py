"""Connects to the replica through Python's sqlite3, which usually shares its SQLite with the system's libdqlite."""

from __future__ import annotations

import functools
import itertools
import sqlite3
from collections.abc import Callable, Generator
from typing import Any, TypeVar

from dbaccessor import errors
from dbaccessor.client.local_reads import queries, sqlite_errors
from dbaccessor.client.local_reads.guard import PROGRESS_STEPS, Guard
from dbaccessor.client.local_reads.queries import PART_ROWS, Part, PartWithInvalidText
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

_T = TypeVar("_T")


class PythonSqlite(sqlite3.Connection):
    """A connection to the replica through Python's sqlite3. `library.Sqlite` describes the methods."""

    def __init__(self, uri: str, busy_seconds: float, guard: Guard) -> None:
        self._callbacks = _Callbacks(guard)
        super().__init__(uri, timeout=busy_seconds, uri=True, check_same_thread=False, isolation_level=None)
        # The cursor references this connection, which must close as soon as it is dropped, so it is only kept during a
        # query.
        self._cursor: sqlite3.Cursor | None = None
        self.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
        self.set_progress_handler(self._callbacks.progress_handler, PROGRESS_STEPS)

    def create_function(self, name: str, narg: int, func: Any, *, deterministic: bool = False) -> None:
        super().create_function(name, narg, functools.partial(self._callbacks.call, func), deterministic=deterministic)

    def authorize(self) -> None:
        self.set_authorizer(self._callbacks.authorizer)

    def query(self, sql: str) -> Part:
        return self._callbacks.around(lambda: self.execute(sql).fetchall())

    def start(self, statement: Statement, values: tuple[Value, ...]) -> tuple[Part, tuple[str, ...]]:
        cursor = self._callbacks.around(self.execute, statement.sql, statement.as_given(_hide_from_adapters(values)))
        self._cursor = cursor
        return self.fetch(), tuple([column[0] for column in cursor.description or ()])

    def declared_types(self) -> None:
        """Return None, because sqlite3 does not report declared types."""

    def fetch(self) -> Part:
        part = self._callbacks.around(self._read, self._cursor)
        if len(part) < PART_ROWS:
            self._cursor = None
        return part

    def end(self) -> None:
        cursor = self._cursor
        self._cursor = None
        if cursor is not None:
            cursor.close()

    def close(self) -> None:
        self.end()
        super().close()

    def _read(self, cursor: sqlite3.Cursor) -> Part:
        rows: list[tuple[Any, ...]] = []
        try:
            rows.extend(itertools.islice(cursor, PART_ROWS))
        except sqlite3.OperationalError as error:
            if not str(error).startswith("Could not decode to UTF-8"):
                raise
            rows = PartWithInvalidText(rows)
            self.text_factory = queries.decode_text  # The cursor is still at that row.
            try:
                rows.extend(itertools.islice(cursor, PART_ROWS - len(rows)))
            finally:
                self.text_factory = str
        return rows


class _Adapted:
    """Wraps a value that the program's adapters have already processed, so that sqlite3 binds it unchanged."""

    def __init__(self, value: Value) -> None:
        self.__conform__ = {sqlite3.PrepareProtocol: value}.get


def _hide_from_adapters(values: tuple[Value, ...]) -> tuple[Any, ...]:
    if sqlite3.adapters.keys().isdisjoint(zip(map(type, values), itertools.repeat(sqlite3.PrepareProtocol))):
        return values
    return tuple([None if value is None else _Adapted(value) for value in values])


class _Callbacks:
    """The functions that SQLite calls during a query.

    They hold no reference to their connection. They are generators, because sqlite3 discards any exception from a
    callback, even KeyboardInterrupt. A signal handler can raise before the first line of a function, but a generator
    resumes inside its `try`. An exhausted generator raises StopIteration, which aborts the query.
    """

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        self._cause: BaseException | None = None
        ranker = self._rank_arguments()
        next(ranker, None)
        # Unlike `send`, `min` takes several arguments, and no Python code runs between it and the generator. It returns
        # SQLITE_OK unless another argument gets a lower rank. sqlite3 treats any non-numeric result as a denial.
        self.authorizer: Callable[..., int] = functools.partial(min, sqlite3.SQLITE_OK, key=ranker.send)
        watcher = self._watch_progress()
        next(watcher, None)
        self.progress_handler = watcher.__next__
        self._raise_cause()

    def around(self, method: Callable[..., _T], *arguments: object) -> _T:
        """Call into sqlite3. If a callback aborted the query, raise its exception."""
        try:
            result = method(*arguments)
        except sqlite3.Error as error:
            interruptions.reraise_if_from_signal(error)
            self._raise_cause()
            if str(error).startswith("user-defined"):
                # sqlite3 has discarded the exception. The query must at least fail, instead of being retried on the
                # leader.
                raise errors.Refused(f"{error}, or a signal handler interrupted it", code=errors.ERROR) from error
            raise
        self._raise_cause()
        return result

    def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        try:
            self._guard.before_call()
            try:
                return function(*arguments)
            except Exception as error:
                raise sqlite_errors.from_function(error, sqlite_errors.FUNCTION_FAILED) from error
        except BaseException as error:
            self._cause = error
            raise

    def _raise_cause(self) -> None:
        if (cause := self._cause) is not None:
            self._cause = None
            raise cause from None

    def _rank_arguments(self) -> Generator[int, Any]:
        """Receive SQLITE_OK and the authorizer's five arguments one at a time, and yield a rank for each."""
        rank_of_last = 0
        try:
            while True:
                yield rank_of_last
                action = yield 0
                first = yield 0
                second = yield 0
                yield 0  # Receives the database name.
                yield 0  # Receives the view name, or None.
                rank_of_last = 0 if self._guard.authorize(action, first, second) else -1
        except GeneratorExit:
            return
        except BaseException as error:  # noqa: BLE001
            self._cause = error

    def _watch_progress(self) -> Generator[bool]:
        """Yield whether to abort the query."""
        try:
            while True:
                yield self._cause is not None
                try:
                    self._guard.note_progress()
                except errors.NotReady as error:
                    self._cause = self._cause or error
        except GeneratorExit:
            return
        except BaseException as error:  # noqa: BLE001
            self._cause = error
