"""A connection to the copy through the engine's SQLite, which is the leader's very build.

engine/src/local_query.c describes the functions and their messages. Each call releases the GIL.
"""

from __future__ import annotations

import ctypes
import operator
import sqlite3
import weakref
from collections.abc import Callable, Generator
from ctypes import POINTER, c_char, c_char_p, c_size_t, c_void_p
from typing import Any, Final

import msgspec

from dbaccessor import errors
from dbaccessor.client.local_reads import guard as callbacks
from dbaccessor.client.local_reads import queries
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import PART_ROWS, Part, PartWithInvalidText
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

# These two lists are `enum topic` and `enum kind`.
_PROGRESS, _AUTHORIZE, _COMPARE, _CALL, _STEP, _INVERSE, _VALUE, _FINALIZE = range(8)
_FUNCTION, _DETERMINISTIC_FUNCTION, _AGGREGATE, _WINDOW_FUNCTION, _COLLATION = range(5)
_METHODS: Final = {_STEP: "step", _INVERSE: "inverse", _VALUE: "value", _FINALIZE: "finalize"}
_ASK: Final = ctypes.CFUNCTYPE(None, c_size_t)
_PLAIN_TYPES: Final = frozenset({int, float, str, bytes, type(None)})
# The engine begins each text with this byte and four bytes of length.
_TEXT_TAG: Final = 0xDB
_TEXT_HEAD_BYTES: Final = 5

# These types have no Struct, so threads may share the decoders (`dbaccessor.support.decoding`).
_Decoder: Final = msgspec.msgpack.Decoder  # noqa: TID251
_decode: Final = _Decoder().decode
_decode_result: Final = _Decoder(tuple[list[tuple[Any, ...]], tuple[str, ...]]).decode
_split_result: Final = _Decoder(tuple[list[list[msgspec.Raw]], list[msgspec.Raw]]).decode
_encode: Final = msgspec.msgpack.encode
_INVALID_TEXT: Final = (UnicodeDecodeError, msgspec.DecodeError)  # It depends on msgspec's version.


class _Handle(ctypes.Structure):
    _fields_ = (
        ("connection", c_void_p),
        ("ask", _ASK),
        ("answer", c_char_p),
        ("output", POINTER(c_char)),
        ("output_size", c_size_t),
    )


def load(path: str) -> ctypes.CDLL | None:
    """Return the library at `path`, or None if that is not our engine."""
    try:
        engine = ctypes.CDLL(path)
        # The defaults of ctypes fit all other results and arguments.
        engine.dbaccessor_query_message.restype = c_char_p
    except (OSError, AttributeError) as error:
        interruptions.pass_on(error)
        return None
    return engine


class EngineSqlite:
    """A connection to a copy through the engine's SQLite. `queries.Sqlite` describes the methods."""

    def __init__(self, engine: ctypes.CDLL, uri: str, busy_seconds: float, guard: Guard) -> None:
        self._engine = engine
        self._handle = _Handle()
        self._pointer = ctypes.byref(self._handle)
        self._callbacks = _Callbacks(self._handle, guard)
        self._finalizer = weakref.finalize(self, engine.dbaccessor_query_close, self._pointer)
        self._finalizer.atexit = False  # Another thread may still run a query then.
        try:
            busy_ms = round(1000 * busy_seconds)
            self._check(engine.dbaccessor_query_open(self._pointer, uri.encode(), busy_ms, callbacks.PROGRESS_STEPS))
        except BaseException:
            self.close()
            raise

    def create_function(self, name: str, count: int, function: object, *, deterministic: bool = False) -> None:
        self._define(_DETERMINISTIC_FUNCTION if deterministic else _FUNCTION, name, count, function)

    def create_aggregate(self, name: str, count: int, aggregate_class: object) -> None:
        self._define(_AGGREGATE, name, count, aggregate_class)

    def create_window_function(self, name: str, count: int, aggregate_class: object) -> None:
        self._define(_WINDOW_FUNCTION, name, count, aggregate_class)

    def create_collation(self, name: str, compare: object) -> None:
        if not callable(compare):
            raise TypeError(f"the collation {name} must be callable")
        self._define(_COLLATION, name, 0, compare)

    def authorize(self) -> None:
        self._check(self._engine.dbaccessor_query_authorize(self._pointer))

    def query(self, sql: str) -> Part:
        return self._run(_encode((sql,)), 0)[0]

    def start(self, statement: Statement, values: tuple[Value, ...]) -> tuple[Part, tuple[str, ...]]:
        request = statement.sql, *values
        is_plain = _PLAIN_TYPES.issuperset(map(type, request))
        rows, columns, has_more = self._run(_encode(request if is_plain else list(map(_plain, request))), PART_ROWS)
        return self._fill(rows) if has_more else rows, columns

    def fetch(self) -> Part:
        return self._fill([])

    def end(self) -> None:
        self._engine.dbaccessor_query_end(self._pointer)
        self._callbacks.groups.clear()

    def close(self) -> None:
        self._engine.dbaccessor_query_close(self._pointer)
        self._finalizer.detach()

    def _define(self, kind: int, name: str, count: int, implementation: object) -> None:
        defined = self._callbacks.defined
        count = operator.index(count)
        if self._engine.dbaccessor_query_define(self._pointer, kind, name.encode(), count, len(defined)):
            raise sqlite3.OperationalError(f"{name} cannot be defined: check its name and its number of arguments")
        defined.append(implementation)

    def _fill(self, part: list[tuple[Any, ...]]) -> Part:
        """Complete a part. The engine returns large rows a few at a time."""
        has_more = True
        while has_more and len(part) < PART_ROWS:
            rows, _, has_more = self._run(None, PART_ROWS - len(part))
            if isinstance(rows, PartWithInvalidText):
                part = PartWithInvalidText(part)
            part += rows
        return part

    def _run(self, request: bytes | None, max_rows: int) -> tuple[list[tuple[Any, ...]], tuple[str, ...], bool]:
        """Return rows, the names of their columns, and whether more rows may follow."""
        code = self._engine.dbaccessor_query_run(self._pointer, request, max_rows)
        self._check(code)
        output = self._handle.output[: self._handle.output_size]
        try:
            rows, columns = _decode_result(output)
        except _INVALID_TEXT as error:
            interruptions.pass_on(error)
            rows, columns = _decode_with_invalid_text(output)
        return rows, columns, code == sqlite3.SQLITE_ROW

    def _check(self, code: int) -> None:
        if (cause := self._callbacks.cause) is not None:
            self._callbacks.cause = None
            raise cause
        if code not in (sqlite3.SQLITE_DONE, sqlite3.SQLITE_ROW, sqlite3.SQLITE_OK):
            message = self._engine.dbaccessor_query_message(self._pointer, code)
            raise callbacks.sqlite_error(code, message.decode(errors="replace"))


class _Callbacks:
    """Answers the engine's requests. It does not refer to the connection, which so closes as soon as it is dropped."""

    def __init__(self, handle: _Handle, guard: Guard) -> None:
        self.cause: BaseException | None = None  # Why a request has got no answer.
        self.defined: list[Any] = []
        self.groups: dict[int, Any] = {}  # The aggregates that are being computed.
        self._guard = guard
        server = self._serve(handle)
        next(server)
        handle.ask = _ASK(server.send)

    def _serve(self, handle: _Handle) -> Generator[None, int]:
        try:
            while True:
                size = yield
                try:
                    handle.answer = self._answer(handle.output[:size])
                except (errors.DbAccessorError, sqlite3.Error) as error:  # The connection stays in use after these.
                    self.cause = error
                    handle.answer = None
        except GeneratorExit:
            return
        except BaseException as error:  # noqa: BLE001
            self.cause = error
            handle.answer = None
        yield  # ctypes would print a StopIteration.

    def _answer(self, request: bytes) -> bytes:
        try:
            topic, number, group, arguments = _decode(request)
        except _INVALID_TEXT as error:
            raise callbacks.failure_of(error, "a text that is not UTF-8 cannot be passed to Python") from error
        if topic == _AUTHORIZE:
            return _encode(int(self._guard.authorize(*arguments)))
        if topic == _PROGRESS:
            self._guard.note_progress()
            return _encode(None)
        self._guard.check_time()
        if topic == _CALL:
            try:
                return _encode(_plain(self.defined[number](*arguments)))
            except Exception as error:
                raise callbacks.failure_of(error, callbacks.FUNCTION_FAILED) from error
        if topic == _COMPARE:
            order = self.defined[number](*arguments)  # As in sqlite3, its exception reaches the program.
            return _encode(int(order > 0) - int(order < 0) if hasattr(order, "__index__") else 0)
        return self._aggregate(topic, self.defined[number], group, arguments)

    def _aggregate(self, topic: int, make: Callable[[], object], group: int, arguments: list[Value]) -> bytes:
        method = "__init__"
        problem = "raised error"
        try:
            if group not in self.groups:
                if topic == _FINALIZE:
                    return _encode(None)  # It has had no row.
                self.groups[group] = make()
            aggregate = self.groups.pop(group) if topic == _FINALIZE else self.groups[group]
            method = _METHODS[topic]
            problem = problem if hasattr(aggregate, method) else "not defined"
            result = getattr(aggregate, method)(*arguments)
            return _encode(_plain(result) if topic in (_VALUE, _FINALIZE) else None)
        except Exception as error:
            raise callbacks.failure_of(error, f"user-defined aggregate's '{method}' method {problem}") from error


def _plain(value: Any) -> Value:
    """Return a value of exactly one of SQLite's types, for example for a bool or an enum. Raises TypeError."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        if not -(2**63) <= value < 2**63:
            raise OverflowError
        return int.__int__(value)
    if isinstance(value, float):
        return float.__float__(value)
    return None if value is None else bytes(memoryview(value))


def _decode_with_invalid_text(output: bytes) -> tuple[PartWithInvalidText, tuple[str, ...]]:
    def decode(raw: msgspec.Raw) -> Any:
        data = bytes(raw)
        return queries.decode_text(data[_TEXT_HEAD_BYTES:]) if data[0] == _TEXT_TAG else _decode(data)

    rows, names = _split_result(output)
    columns = tuple([bytes(name)[_TEXT_HEAD_BYTES:].decode(errors="replace") for name in names])
    return PartWithInvalidText([tuple(map(decode, row)) for row in rows]), columns
