"""A SQLite connection through the engine's library, so that a local read runs on the same build as the leader.

This module calls the C functions in engine/src/local_query.c, which also describes their messages. Each call releases
the GIL. When SQLite needs a callback, the C code sends a request back to Python, and `_Callbacks` handles it.
"""

from __future__ import annotations

import ctypes
import functools
import operator
import sqlite3
import weakref
from collections.abc import Callable, Generator
from ctypes import POINTER, c_char, c_char_p, c_int64, c_size_t, c_void_p
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.client.local_reads import engine_messages, sqlite_errors
from dbaccessor.client.local_reads.engine_messages import decode, encode, to_plain_value
from dbaccessor.client.local_reads.guard import PROGRESS_STEPS, Guard
from dbaccessor.client.local_reads.queries import PART_ROWS, Part, PartWithInvalidText
from dbaccessor.dqlite import library_file
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

# The types of callback request: `enum topic` in the C file.
_PROGRESS, _AUTHORIZE, _COMPARE, _CALL, _STEP, _INVERSE, _VALUE, _FINALIZE = range(8)
# What a program can define: `enum kind` in the C file.
_FUNCTION, _DETERMINISTIC_FUNCTION, _AGGREGATE, _WINDOW_FUNCTION, _COLLATION = range(5)
_AGGREGATE_METHODS: Final = {_STEP: "step", _INVERSE: "inverse", _VALUE: "value", _FINALIZE: "finalize"}
_ALL_ROWS: Final = 0
_AskFunction: Final = ctypes.CFUNCTYPE(None, c_size_t)


class _Handle(ctypes.Structure):
    """`struct handle` in the C file: the memory through which both sides pass their messages."""

    _fields_ = (
        ("connection", c_void_p),
        ("ask", _AskFunction),
        ("answer", c_char_p),
        ("output", POINTER(c_char)),
        ("output_size", c_size_t),
    )


@functools.cache
def load() -> ctypes.CDLL | None:
    """Return the engine, or None if this installation lacks it."""
    try:
        engine = ctypes.CDLL(library_file.path())
        # The ctypes defaults are correct for all other results and arguments.
        engine.dbaccessor_query_message.restype = c_char_p
    except (OSError, AttributeError) as error:
        interruptions.reraise_if_from_signal(error)
        return None
    return engine


def limit_thread_memory(size_bytes: int) -> None:
    """Make the engine's SQLite raise MemoryError once this thread has taken so much more memory. 0 lifts the limit."""
    engine = load()
    assert engine is not None
    engine.dbaccessor_limit_thread_memory(ctypes.c_int64(size_bytes))


def digest_pages(digest: int, pages: range, content: bytes) -> int:
    """Continue a digest over these pages of 4 KiB, as the leader does (engine/src/page_copy.c)."""
    engine = load()
    assert engine is not None
    assert len(content) == 4096 * len(pages)
    prototype = ctypes.CFUNCTYPE(c_int64, c_int64, c_int64, c_int64, c_char_p)
    return int(prototype(("dbaccessor_digest_pages", engine))(digest, pages.start, len(pages), content))


class EngineSqlite:
    """A connection of the engine's SQLite, with sqlite3's four methods that define functions and collations.

    The methods raise sqlite3.Error. If a callback has ended the query, they raise the callback's exception.
    """

    def __init__(self, engine: ctypes.CDLL, uri: str, busy_seconds: float, guard: Guard) -> None:
        self._engine = engine
        self._handle = _Handle()
        self._pointer = ctypes.byref(self._handle)
        self._callbacks = _Callbacks(self._handle, guard)
        self._finalizer = weakref.finalize(self, engine.dbaccessor_query_close, self._pointer)
        self._finalizer.atexit = False  # Another thread may still run a query while the interpreter exits.
        try:
            busy_ms = round(1000 * busy_seconds)
            self._check(engine.dbaccessor_query_open(self._pointer, uri.encode(), busy_ms, PROGRESS_STEPS))
        except BaseException:
            self.close()
            raise

    def create_function(self, name: str, argument_count: int, function: object, *, deterministic: bool = False) -> None:
        kind = _DETERMINISTIC_FUNCTION if deterministic else _FUNCTION
        self._define(kind, name, argument_count, function)

    def create_aggregate(self, name: str, argument_count: int, aggregate_class: object) -> None:
        self._define(_AGGREGATE, name, argument_count, aggregate_class)

    def create_window_function(self, name: str, argument_count: int, aggregate_class: object) -> None:
        self._define(_WINDOW_FUNCTION, name, argument_count, aggregate_class)

    def create_collation(self, name: str, compare: object) -> None:
        if not callable(compare):
            raise TypeError(f"the collation {name} must be callable")
        self._define(_COLLATION, name, argument_count=0, implementation=compare)

    def authorize(self) -> None:
        """Ask the Guard about every statement from now on. SQLite then compiles its cached statements again."""
        self._check(self._engine.dbaccessor_query_authorize(self._pointer))

    def query(self, sql: str) -> Part:
        """Run a statement, and return all its rows. This also works while a query of `start` is unfinished."""
        rows, _, _ = self._run(encode((sql,)), max_rows=_ALL_ROWS)
        return rows

    def start(self, statement: Statement, values: tuple[Value, ...]) -> tuple[Part, tuple[str, ...]]:
        """Start a query. Return the first part of its result, and the names of its columns."""
        request = engine_messages.encode_query(statement.sql, values)
        rows, columns, has_more = self._run(request, max_rows=PART_ROWS)
        if has_more:
            return self._fill_part(rows), columns
        return rows, columns

    def declared_types(self) -> tuple[str, ...]:
        """Return the declared types of the last statement's columns."""
        self._check(self._engine.dbaccessor_query_types(self._pointer))
        _, types = engine_messages.decode_result(self._handle.output[: self._handle.output_size])
        return types

    def fetch(self) -> Part:
        """Return the next part of the started query. The last part has fewer than PART_ROWS rows."""
        return self._fill_part([])

    def end(self) -> None:
        """End the started query before its last part, or after an error."""
        self._engine.dbaccessor_query_end(self._pointer)
        self._callbacks.aggregates.clear()

    def close(self) -> None:
        self._engine.dbaccessor_query_close(self._pointer)
        self._finalizer.detach()

    def _define(self, kind: int, name: str, argument_count: int, implementation: object) -> None:
        argument_count = operator.index(argument_count)
        number = len(self._callbacks.implementations)
        code = self._engine.dbaccessor_query_define(self._pointer, kind, name.encode(), argument_count, number)
        if code != sqlite3.SQLITE_OK:
            raise sqlite3.OperationalError(f"{name} cannot be defined: check its name and argument count")
        self._callbacks.implementations.append(implementation)

    def _fill_part(self, part: list[tuple[Any, ...]]) -> Part:
        """Add rows until the part is full or the result ends. The engine returns large rows only a few at a time."""
        has_more = True
        while has_more and len(part) < PART_ROWS:
            rows, _, has_more = self._run(request=None, max_rows=PART_ROWS - len(part))
            if isinstance(rows, PartWithInvalidText):
                part = PartWithInvalidText(part)
            part += rows
        return part

    def _run(self, request: bytes | None, max_rows: int) -> tuple[list[tuple[Any, ...]], tuple[str, ...], bool]:
        """Start the query in `request`, or continue the unfinished query if `request` is None.

        Return the rows, the names of their columns, and whether more rows may follow.
        """
        code = self._engine.dbaccessor_query_run(self._pointer, request, max_rows)
        self._check(code)
        rows, columns = engine_messages.decode_result(self._handle.output[: self._handle.output_size])
        return rows, columns, code == sqlite3.SQLITE_ROW

    def _check(self, code: int) -> None:
        """Raise the exception of a failed callback, or else the error that SQLite's result code stands for."""
        callback_error = self._callbacks.error
        if callback_error is not None:
            self._callbacks.error = None
            raise callback_error
        if code not in (sqlite3.SQLITE_DONE, sqlite3.SQLITE_ROW, sqlite3.SQLITE_OK):
            message = self._engine.dbaccessor_query_message(self._pointer, code)
            raise sqlite_errors.from_code(code, message.decode(errors="replace"))


class _Callbacks:
    """Handles the engine's callbacks during a query: Guard checks and calls to SQL functions.

    This object does not refer to its connection. With no reference cycle, a dropped connection closes immediately.

    - `error`: the exception that a callback raised. The connection re-raises it when the C function returns.
    - `implementations`: the program's functions, aggregate classes and collations. The engine knows their positions.
    - `aggregates`: the instances of aggregate classes, by the engine's number for the group of rows that each computes
    """

    def __init__(self, handle: _Handle, guard: Guard) -> None:
        self.error: BaseException | None = None
        self.implementations: list[Any] = []
        self.aggregates: dict[int, Any] = {}
        self._guard = guard
        server = self._serve(handle)
        next(server)
        handle.ask = _AskFunction(server.send)

    def _serve(self, handle: _Handle) -> Generator[None, int]:
        """Receive the size of each request, and put the response in the handle. A missing response aborts the query.

        This is a generator, because ctypes discards any exception that leaves a callback, even a KeyboardInterrupt. A
        signal handler can raise before the first line of a function. A generator resumes inside its `try` instead.
        """
        try:
            while True:
                size = yield
                try:
                    handle.answer = self._answer(handle.output[:size])
                except (errors.DbAccessorError, sqlite3.Error) as error:  # The connection remains usable.
                    self.error = error
                    handle.answer = None
        except GeneratorExit:
            return
        except BaseException as error:  # noqa: BLE001
            self.error = error
            handle.answer = None
        yield  # If the generator ended here, ctypes would print its StopIteration.

    def _answer(self, question: bytes) -> bytes:
        try:
            topic, number, group, arguments = decode(question)
        except engine_messages.INVALID_TEXT_ERRORS as error:
            raise sqlite_errors.from_function(
                error, "text that is not valid UTF-8 cannot be passed to Python"
            ) from error
        if topic == _AUTHORIZE:
            return encode(int(self._guard.authorize(*arguments)))
        if topic == _PROGRESS:
            self._guard.note_progress()
            return encode(None)
        self._guard.before_call()
        implementation = self.implementations[number]
        if topic == _CALL:
            try:
                return encode(to_plain_value(implementation(*arguments)))
            except Exception as error:
                raise sqlite_errors.from_function(error, sqlite_errors.FUNCTION_FAILED) from error
        if topic == _COMPARE:
            # As in sqlite3, a collation's exception reaches the program, and a result that is no integer means "equal".
            order = implementation(*arguments)
            if not hasattr(order, "__index__"):
                return encode(0)
            if order < 0:
                return encode(-1)
            return encode(1 if order > 0 else 0)
        return self._call_aggregate(topic, implementation, group, arguments)

    def _call_aggregate(
        self, topic: int, aggregate_class: Callable[[], object], group: int, arguments: list[Value]
    ) -> bytes:
        """Call one method of a group's aggregate, and create the aggregate first if the group is new."""
        # These describe the current step for the error message, using sqlite3's wording.
        method = "__init__"
        problem = "raised error"
        try:
            if group not in self.aggregates:
                if topic == _FINALIZE:
                    return encode(None)  # The group has no rows.
                self.aggregates[group] = aggregate_class()
            aggregate = self.aggregates[group]
            if topic == _FINALIZE:
                del self.aggregates[group]
            method = _AGGREGATE_METHODS[topic]
            if not hasattr(aggregate, method):
                problem = "not defined"
            result = getattr(aggregate, method)(*arguments)
            if topic in (_VALUE, _FINALIZE):
                return encode(to_plain_value(result))
            return encode(None)
        except Exception as error:
            message = f"user-defined aggregate's '{method}' method {problem}"
            raise sqlite_errors.from_function(error, message) from error
