"""Registers SQL functions written in Python, which some frameworks' queries need.

The functions run in the leader's process, so every member must define them before it starts. The methods of `Functions`
take the same arguments as sqlite3's.
"""

from __future__ import annotations

import ctypes
import threading
from collections.abc import Callable
from ctypes import CFUNCTYPE, POINTER, c_char_p, c_double, c_int, c_int64, c_void_p
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.udf_limits import LIMITS, MAX_SMALL_BYTES

_UTF8 = 1
_DETERMINISTIC = 0x800
_INTEGER = 1
_FLOAT = 2
_TEXT = 3
_BLOB = 4
_NULL = 5
_TRANSIENT: Final = -1  # SQLite copies the value.
_CALL: Final = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))
_FINISH: Final = CFUNCTYPE(None, c_void_p)
_MAX_INT: Final = 2**31 - 1
_MAX_BYTES_PER_CHARACTER: Final = 4  # In Python's memory.
_AGGREGATE_BYTES: Final = 2048
_MAX_CONSTANT_BYTES: Final = 1000
_MAX_REASON_LENGTH: Final = 1000
_as_pointer: Final = c_void_p.from_param


class _ThreadState(threading.local):
    """The interpreter's state for one of the node's threads.

    ctypes would create and destroy that state for each call, which takes longer than a typical function does.
    """

    is_kept = False

    def keep(self) -> None:
        """Keep the state permanently. The node's thread pool has a fixed size, and lasts as long as the process."""
        ctypes.pythonapi.PyGILState_Ensure()
        self.is_kept = True


_THREAD_STATE: Final = _ThreadState()


class Functions:
    def __init__(self) -> None:
        # The flags and the three callbacks of sqlite3_create_function, by name and number of arguments.
        self._defined: dict[tuple[str, int], tuple[int, Any, Any, Any]] = {}
        # The aggregates that are being computed, by the address of their context in SQLite.
        self._running: dict[int, Any] = {}
        # The same definitions, as callables that register them on a sqlite3 connection.
        self.for_sqlite3: list[Callable[[Any], object]] = []

    def load(self, library: ctypes.PyDLL) -> None:
        """Look up the C functions in the node's SQLite."""

        def declare(name: str, result: Any, *arguments: Any) -> Any:
            return ctypes.PYFUNCTYPE(result, c_void_p, *arguments)((f"sqlite3_{name}", library))

        self._create = declare("create_function", c_int, c_char_p, c_int, c_int, *[c_void_p] * 4)
        self._aggregate = declare("aggregate_context", c_void_p, c_int)
        self._recall = library["sqlite3_get_auxdata"]  # Declared argument types would double the cost of a call.
        self._recall.restype = c_char_p
        self._remember = declare("set_auxdata", None, c_int, c_void_p, c_void_p)
        self._allocate = ctypes.PYFUNCTYPE(c_void_p, c_int)(("sqlite3_malloc", library))
        self._free = declare("free", None)
        self._type = declare("value_type", c_int)
        self._integer = declare("value_int64", c_int64)
        self._float = declare("value_double", c_double)
        self._text_before_nul = declare("value_text", c_char_p)
        self._text = declare("value_text", c_void_p)
        self._blob = declare("value_blob", c_void_p)
        self._size = declare("value_bytes", c_int)
        self._return_integer = declare("result_int64", None, c_int64)
        self._return_float = declare("result_double", None, c_double)
        self._return_text = declare("result_text", None, c_char_p, c_int, c_void_p)
        self._return_blob = declare("result_blob", None, c_char_p, c_int, c_void_p)
        self._return_error = declare("result_error", None, c_char_p, c_int)

    def names(self) -> frozenset[str]:
        """Return the names of the defined functions, in lower case."""
        return frozenset(name.lower() for name, _ in self._defined.copy())

    def attach(self, db: int) -> int:
        """Define the functions on the new connection at the address `db`. Return SQLite's result code."""
        for (name, count), (flags, *callbacks) in self._defined.copy().items():
            if code := self._create(db, name.encode(), count, flags, None, *callbacks):
                return int(code)
        return 0

    def create_function(
        self,
        name: str,
        count: int,
        fn: Callable[..., object],
        *,
        deterministic: bool = False,
        expands: bool = False,
        constants: tuple[int, ...] = (),
    ) -> None:
        """Define a function. The first definition of a name wins, because open connections refer to it.

        A function that `expands` can build a large result from small arguments. `constants` are the positions of
        strings that are usually the same for all rows, such as a time zone's name. They only affect speed.
        """

        def call(context: int, value_count: int, values: Any) -> None:
            try:
                if not _THREAD_STATE.is_kept:
                    _THREAD_STATE.keep()
                addresses = values[:value_count]
                if not expands and (arguments := self._read_small(context, addresses, constants)) is not None:
                    self._return(context, fn(*arguments))
                    return
                with LIMITS.admit(self._measure(addresses), expands=expands):
                    self._return(context, fn(*map(self._read, addresses)))
            except BaseException as error:  # noqa: BLE001  # It must not reach C.
                self._fail(name, context, error)

        flags = _UTF8 | (_DETERMINISTIC if deterministic else 0)
        self._defined.setdefault((name, count), (flags, _CALL(call), None, None))
        self.for_sqlite3.insert(0, lambda db: db.create_function(name, count, fn, deterministic=deterministic))

    def create_aggregate(self, name: str, count: int, make: Callable[[], Any]) -> None:
        """Define an aggregate. `make` returns an object with the methods `step` and `finalize`.

        The object may keep the values of its first row and a few numbers. The same amount of memory is allocated in
        SQLite for each group, so that it counts towards the node's memory limit.
        """

        def step(context: int, value_count: int, values: Any) -> None:
            try:
                if not _THREAD_STATE.is_kept:
                    _THREAD_STATE.keep()
                addresses = values[:value_count]
                size_bytes = self._measure(addresses)
                with LIMITS.admit(size_bytes):
                    state_bytes = min(_AGGREGATE_BYTES + _MAX_BYTES_PER_CHARACTER * size_bytes, _MAX_INT)
                    if (key := self._aggregate(context, state_bytes)) is None:
                        raise MemoryError
                    if key not in self._running:
                        self._running[key] = make()
                    self._running[key].step(*map(self._read, addresses))
            except BaseException as error:  # noqa: BLE001  # It must not reach C.
                self._fail(name, context, error)

        def finish(context: int) -> None:
            try:
                if (aggregate := self._running.pop(self._aggregate(context, 0), None)) is not None:
                    self._return(context, aggregate.finalize())
            except BaseException as error:  # noqa: BLE001  # It must not reach C.
                self._fail(name, context, error)

        self._defined.setdefault((name, count), (_UTF8, None, _CALL(step), _FINISH(finish)))
        self.for_sqlite3.insert(0, lambda db: db.create_aggregate(name, count, make))

    def _measure(self, addresses: list[int]) -> int:
        """Return the total size of the strings and blobs among these arguments, without copying them."""
        return sum(self._size(address) for address in addresses if self._type(address) in (_TEXT, _BLOB))

    def _read_small(self, context: int, addresses: list[int], constants: tuple[int, ...]) -> list[object] | None:
        """Return the arguments with few calls to C. Return None if they are large, or contain a blob or a NUL."""
        arguments: list[object] = []
        total_bytes = 0
        recall = self._recall
        context_pointer = _as_pointer(context)
        for position, address in enumerate(addresses):
            if position in constants and (data := recall(context_pointer, position)) is not None:
                arguments.append(data.decode())
            elif (kind := self._type(address)) == _TEXT:
                size_bytes = self._size(address)
                total_bytes += size_bytes
                if total_bytes > MAX_SMALL_BYTES or len(data := self._text_before_nul(address)) != size_bytes:
                    return None
                if position in constants and size_bytes <= _MAX_CONSTANT_BYTES:
                    self._store_constant(context, position, data)
                arguments.append(data.decode())
            elif kind == _NULL:
                arguments.append(None)
            elif kind == _BLOB:
                return None
            else:
                arguments.append((self._integer if kind == _INTEGER else self._float)(address))
        return arguments

    def _store_constant(self, context: int, position: int, data: bytes) -> None:
        """Give SQLite a copy of the argument for `_recall`. SQLite frees the copy when the argument may change."""
        if copy := self._allocate(len(data) + 1):
            ctypes.memmove(copy, data + b"\0", len(data) + 1)
            self._remember(context, position, copy, self._free)

    def _read(self, address: int) -> object:
        kind = self._type(address)
        if kind == _NULL:
            return None
        if kind in (_INTEGER, _FLOAT):
            return (self._integer if kind == _INTEGER else self._float)(address)
        data_address = (self._text if kind == _TEXT else self._blob)(address)
        data = ctypes.string_at(data_address, self._size(address)) if data_address else b""
        return data.decode() if kind == _TEXT else data

    def _return(self, context: int, value: object) -> None:
        if isinstance(value, int) and -(2**63) <= value < 2**63:
            self._return_integer(context, value)
        elif isinstance(value, str):
            data = value.encode()
            self._return_text(context, data, len(data), _TRANSIENT)
        elif isinstance(value, float):
            self._return_float(context, value)
        elif isinstance(value, bytes):
            self._return_blob(context, value, len(value), _TRANSIENT)
        elif value is not None:
            raise TypeError(f"a value of type {type(value).__name__} cannot be stored")

    def _fail(self, name: str, context: int, error: BaseException) -> None:
        reason = str(error) if isinstance(error, errors.Refused) else f"{type(error).__name__}: {error}"
        self._return_error(context, f"{name}() failed: {reason[:_MAX_REASON_LENGTH]}".encode(errors="replace"), -1)


FUNCTIONS: Final = Functions()
