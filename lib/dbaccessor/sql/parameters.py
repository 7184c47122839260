"""Converts a caller's parameters to the list of values that a node binds by position.

libdqlite does not support named parameters, ignores surplus values, binds missing ones as NULL, and truncates a text
parameter at NUL.
"""

from __future__ import annotations

import datetime
import itertools
import math
import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.sql.tokens import Token
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

Argument = object  # A Value, a date, a buffer, or an object with an adapter from `sqlite3.register_adapter`.
Parameters = Sequence[Argument] | Mapping[str, Argument]

MAX_PARAMETERS: Final = 32766  # SQLITE_MAX_VARIABLE_NUMBER
_MIN_INTEGER = -(2**63)
_MAX_INTEGER = 2**63 - 1
_PLAIN_TYPES: Final = frozenset({str, float, bytes, type(None)})


def find(tokens: Iterable[Token]) -> tuple[str | None, ...]:
    """Return a statement's parameters as SQLite numbers them: each with its name, None for `?` and `?3`."""
    names: list[str | None] = []
    seen: set[str] = set()
    for token in tokens:
        text = token.text
        if token.kind == "named" and text not in seen:
            if text.startswith("#") or text.endswith("(") or not text[1:].strip(":"):
                raise errors.Refused(f"{text} is not a valid parameter; use ?, ?1 or :name")
            seen.add(text)
            names.append(text)
        elif token.kind == "mark":
            digits = text[1:].lstrip("0")[:9]
            number = int(digits or 0) if text != "?" else len(names) + 1
            names += [None] * (min(number, MAX_PARAMETERS + 1) - len(names))
    if len(names) > MAX_PARAMETERS:
        raise errors.Refused(f"the statement has more than {MAX_PARAMETERS} parameters")
    return tuple(names)


def bind(names: Sequence[str | None], params: Parameters) -> tuple[Value, ...]:
    """Return the values for the parameters that `find` has returned. Raises Refused."""
    if type(params) is tuple and len(params) == len(names) and not any(names):  # Fast path for the common case.
        return tuple(map(_convert, params, itertools.count(1)))
    if isinstance(params, Mapping):
        return tuple(_convert(_look_up(params, name), name) for name in names)
    if isinstance(params, str | bytes) or not hasattr(params, "__getitem__"):
        raise errors.Refused(
            f"parameters of type {type(params).__name__} are not supported: pass a tuple, list or dict"
        )
    if any(names):
        raise errors.Refused(
            f"the statement has the named parameter {next(filter(None, names))}: pass the values in a dict"
        )
    if len(params) != len(names):
        raise errors.Refused(f"the statement has {len(names)} parameters, and {len(params)} values are given")
    return tuple([_convert(value, position) for position, value in enumerate(params, 1)])


def _look_up(params: Mapping[str, Argument], name: str | None) -> Argument:
    if name is None:
        raise errors.Refused(
            "the values are in a dict, but the statement has a positional parameter: pass a tuple or list"
        )
    try:
        return params[name[1:]]
    except KeyError as error:
        interruptions.reraise_if_from_signal(error)
        raise errors.Refused(f"no value was supplied for parameter {name}") from None


def _convert(value: Argument, label: object) -> Value:
    if type(value) is int and _MIN_INTEGER <= value <= _MAX_INTEGER:
        return value
    if type(value) not in _PLAIN_TYPES:
        value = _adapt(value)
    if problem := value_problem(value):
        raise errors.Refused(f"value {label}: {problem}")
    return value  # type: ignore[return-value]  # `cast` would cost a call for each value.


def _adapt(value: Argument) -> object:
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat(" ") if isinstance(value, datetime.datetime) else value.isoformat()
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    return value if isinstance(value, Value) else sqlite3.adapt(value, sqlite3.PrepareProtocol, value)


def value_problem(value: object) -> str | None:
    """Return why this value cannot be stored, or None if it can."""
    if isinstance(value, str):  # A `match` statement would take several times as long.
        problem = text_problem(value)
        return problem and f"the text {problem}"
    if isinstance(value, float):
        return "NaN would be stored as NULL" if math.isnan(value) else None
    if isinstance(value, int):
        return None if _MIN_INTEGER <= value <= _MAX_INTEGER else f"{value} does not fit into 64 bits"
    if value is None or isinstance(value, bytes):
        return None
    return f"a {type(value).__name__} cannot be stored; give int, float, str, bytes, date, datetime or None"


def text_problem(text: str) -> str | None:
    if "\0" in text:
        return "contains NUL, and would be cut there silently"
    try:
        text.encode()
    except UnicodeEncodeError:
        return "is not valid Unicode"
    return None
