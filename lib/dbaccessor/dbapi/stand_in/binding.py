"""Binds a statement's parameters with the same rules and errors as sqlite3."""

from __future__ import annotations

import math
import sqlite3
import sys
from collections.abc import Sequence
from typing import Any, Final

from dbaccessor.dbapi.exceptions import NotSupportedError, ProgrammingError
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

_NAMES_NEED_DICT: Final = sys.version_info >= (3, 14)


def bind(statement: Statement, given: Any) -> tuple[Value, ...]:
    """Return the values to send, in the order of the statement's parameters."""
    names = statement.parameters
    if isinstance(given, dict):
        arguments = [
            _look_up(given, name or _numbered_name(statement, number), number) for number, name in enumerate(names, 1)
        ]
    else:
        _check_sequence(names, given)
        arguments = [given[position] for position in range(len(names))]
    values = tuple([_convert(argument, number) for number, argument in enumerate(arguments, 1)])
    statement.check_values(values)
    return values


def _check_sequence(names: Sequence[str | None], parameters: Any) -> None:
    if not hasattr(parameters, "__getitem__"):
        raise ProgrammingError("parameters are of unsupported type")
    if len(parameters) != len(names):
        raise ProgrammingError(
            f"Incorrect number of bindings supplied. The current statement uses {len(names)}, and there are"
            f" {len(parameters)} supplied."
        )
    if _NAMES_NEED_DICT and (name := next(filter(None, names), None)):
        raise ProgrammingError(
            f"Binding {names.index(name) + 1} ('{name}') is a named parameter, but you supplied a sequence which"
            " requires nameless (qmark) placeholders."
        )


def _numbered_name(statement: Statement, number: int) -> str | None:
    """Return the name of a parameter that is written like ?1. sqlite3 looks that up under the key "1"."""
    name = f"?{number}"
    return name if any((token.kind, token.text) == ("mark", name) for token in tokens.split(statement.sql)) else None


def _look_up(parameters: dict[str, object], name: str | None, number: int) -> object:
    if name is None:
        raise ProgrammingError(f"Binding {number} has no name, but you supplied a dictionary (which has only names).")
    try:
        return parameters[name[1:]]
    except LookupError as error:
        interruptions.reraise_if_from_signal(error)
        raise ProgrammingError(f"You did not supply a value for binding parameter :{name[1:]}.") from None


def _convert(argument: object, number: int) -> Value:
    value: Any = sqlite3.adapt(argument, sqlite3.PrepareProtocol, argument)
    match value:
        case None | bytes():
            return value
        case int():
            if not -(2**63) <= value < 2**63:
                raise OverflowError("Python int too large to convert to SQLite INTEGER")
            return value
        case float():
            return None if math.isnan(value) else value
        case str():
            if b"\0" in value.encode():
                raise NotSupportedError(
                    f"parameter {number} is text with NUL characters, which the leader would truncate: use bytes"
                )
            return value
    try:
        buffer = memoryview(value)
    except TypeError as error:
        interruptions.reraise_if_from_signal(error)
        raise ProgrammingError(
            f"Error binding parameter {number}: type '{_c_type_name(type(value))}' is not supported"
        ) from None
    if not buffer.c_contiguous:
        raise BufferError("memoryview: underlying buffer is not C-contiguous")
    return bytes(buffer)


def _c_type_name(kind: type) -> str:
    """Return the name that CPython's messages use. It includes the module only for a type from an extension."""
    is_from_extension = kind.__flags__ & 1 << 8 and kind.__module__ != "builtins"  # Py_TPFLAGS_IMMUTABLETYPE
    return f"{kind.__module__}.{kind.__name__}" if is_from_extension else kind.__name__
