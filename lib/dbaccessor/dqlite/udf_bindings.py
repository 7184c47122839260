"""SQL functions in Python, for frameworks whose queries need some. They run in the leader's process.

So every member must define them, before it starts. The methods of `Functions` have the arguments of sqlite3's.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from ctypes import CFUNCTYPE, POINTER, c_char_p, c_double, c_int, c_int64, c_void_p
from typing import Any, Final

from dbaccessor import errors

_UTF8 = 1
_DETERMINISTIC = 0x800
_INTEGER = 1
_FLOAT = 2
_TEXT = 3
_NULL = 5
_TRANSIENT: Final = -1  # SQLite copies the value.
_CALL: Final = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))
_FINISH: Final = CFUNCTYPE(None, c_void_p)


class Functions:
    def __init__(self) -> None:
        # The flags and the three callbacks of sqlite3_create_function, by name and number of arguments.
        self._defined: dict[tuple[str, int], tuple[int, Any, Any, Any]] = {}
        # The aggregates that are being computed, by the address of their context in SQLite.
        self._running: dict[int, Any] = {}
        # The same definitions, each as a call that takes a connection of sqlite3.
        self.for_sqlite3: list[Callable[[Any], object]] = []

    def load(self, library: ctypes.PyDLL) -> None:
        """Look the functions of the node's SQLite up."""

        def declare(name: str, result: Any, *arguments: Any) -> Any:
            return ctypes.PYFUNCTYPE(result, c_void_p, *arguments)((f"sqlite3_{name}", library))

        self._create = declare("create_function", c_int, c_char_p, c_int, c_int, *[c_void_p] * 4)
        self._aggregate = declare("aggregate_context", c_void_p, c_int)
        self._type = declare("value_type", c_int)
        self._integer = declare("value_int64", c_int64)
        self._float = declare("value_double", c_double)
        self._text = declare("value_text", c_void_p)
        self._blob = declare("value_blob", c_void_p)
        self._size = declare("value_bytes", c_int)
        self._return_integer = declare("result_int64", None, c_int64)
        self._return_float = declare("result_double", None, c_double)
        self._return_text = declare("result_text", None, c_char_p, c_int, c_void_p)
        self._return_blob = declare("result_blob", None, c_char_p, c_int, c_void_p)
        self._return_error = declare("result_error", None, c_char_p, c_int)

    def attach(self, db: int) -> int:
        """Define the functions on the new connection at the address `db`. Return SQLite's result code."""
        for (name, count), (flags, *callbacks) in self._defined.copy().items():
            if code := self._create(db, name.encode(), count, flags, None, *callbacks):
                return int(code)
        return 0

    def create_function(self, name: str, count: int, fn: Callable[..., object], *, deterministic: bool = False) -> None:
        """Define a function. The first definition of a name stays, because open connections refer to it."""

        def call(context: int, given: int, values: Any) -> None:
            self._answer(name, context, lambda: fn(*self._arguments(given, values)))

        flags = _UTF8 | (_DETERMINISTIC if deterministic else 0)
        self._defined.setdefault((name, count), (flags, _CALL(call), None, None))
        self.for_sqlite3.insert(0, lambda db: db.create_function(name, count, fn, deterministic=deterministic))

    def create_aggregate(self, name: str, count: int, make: Callable[[], Any]) -> None:
        """Define an aggregate. `make` returns an object with the methods `step` and `finalize`."""

        def step(context: int, given: int, values: Any) -> None:
            def add() -> None:
                key = self._aggregate(context, 1)
                if key not in self._running:
                    self._running[key] = make()
                self._running[key].step(*self._arguments(given, values))

            self._answer(name, context, add)

        def finish(context: int) -> None:
            aggregate = self._running.pop(self._aggregate(context, 0), None)
            self._answer(name, context, lambda: None if aggregate is None else aggregate.finalize())

        self._defined.setdefault((name, count), (_UTF8, None, _CALL(step), _FINISH(finish)))
        self.for_sqlite3.insert(0, lambda db: db.create_aggregate(name, count, make))

    def _arguments(self, count: int, values: Any) -> list[object]:
        return [self._value(values[n]) for n in range(count)]

    def _value(self, value: int) -> object:
        kind = self._type(value)
        if kind == _NULL:
            return None
        if kind in (_INTEGER, _FLOAT):
            return (self._integer if kind == _INTEGER else self._float)(value)
        address = (self._text if kind == _TEXT else self._blob)(value)
        data = ctypes.string_at(address, self._size(value)) if address else b""
        return data.decode() if kind == _TEXT else data

    def _answer(self, name: str, context: int, compute: Callable[[], object]) -> None:
        try:
            match value := compute():
                case None:
                    pass
                case int() if -(2**63) <= value < 2**63:
                    self._return_integer(context, value)
                case float():
                    self._return_float(context, value)
                case str():
                    self._return_text(context, data := value.encode(), len(data), _TRANSIENT)
                case bytes():
                    self._return_blob(context, value, len(value), _TRANSIENT)
                case _:
                    raise TypeError(f"this {type(value).__name__} cannot be stored")
        except BaseException as error:  # noqa: BLE001  # It must not reach C.
            reason = str(error) if isinstance(error, errors.Refused) else repr(error)
            self._return_error(context, f"{name}() failed: {reason}".encode(errors="replace"), -1)


FUNCTIONS: Final = Functions()
