"""Converts values and rows as sqlite3 does: with its adapters and converters, `text_factory` and `row_factory`."""

from __future__ import annotations

import contextlib
import functools
import math
import re
import sqlite3
from collections.abc import Buffer, Callable, Mapping, Sequence
from typing import Any, Final

from dbaccessor.dbapi.exceptions import OperationalError, ProgrammingError
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.tokens import quoted
from dbaccessor.sql.values import InvalidText, Value
from dbaccessor.support import interruptions

Converter = Callable[[bytes], object]

_PLAIN: Final = frozenset({int, str, bytes, bool, type(None)})
_TYPE_IN_NAME: Final = re.compile(r"\[([^][]*)\]")
_FIRST_WORD: Final = re.compile(r"[^ (]*")


def bind(statement: Statement, given: Parameters) -> tuple[Value, ...]:
    """Apply the adapters, and then call `Statement.bind`."""
    if type(given) in (tuple, list):  # Fast path for the common case.
        return statement.bind(tuple(map(_adapt, given)))
    if isinstance(given, Mapping):
        adapted = {}
        for name in filter(None, statement.parameters):
            try:
                adapted[name[1:]] = given[name[1:]]
            except KeyError as error:  # `Statement.bind` names the missing value.
                interruptions.reraise_if_from_signal(error)
        return statement.bind({name: _adapt(value) for name, value in adapted.items()})
    if not hasattr(given, "__getitem__"):
        raise ProgrammingError("parameters are of unsupported type")
    if isinstance(given, str | bytes):
        return statement.bind(given)
    return statement.bind([_adapt(given[position]) for position in range(len(given))])


def _adapt(value: object) -> object:
    adapter = sqlite3.adapters.get((type(value), sqlite3.PrepareProtocol))
    if adapter is None:
        if type(value) in _PLAIN:
            return value
        return _as_stored(value if type(value) is float else sqlite3.adapt(value, sqlite3.PrepareProtocol, value))
    # sqlite3's own adapters for dates are deprecated. `Statement.bind` gives the same text without a warning.
    return value if getattr(adapter, "__module__", "") == "sqlite3.dbapi2" else _as_stored(adapter(value))


def _as_stored(value: object) -> object:
    """Convert NaN and arrays as sqlite3 does. It would also store a NumPy integer as a blob, which is rejected here."""
    if isinstance(value, float):
        return None if math.isnan(value) else value
    if isinstance(value, Buffer) and not isinstance(value, str | bytes):
        view = memoryview(value)
        return bytes(view) if view.ndim else value
    return value


def plain_name(column: str) -> str:
    """Return the name of a column without the [type] that PARSE_COLNAMES reads."""
    name, bracket, _ = column.partition("[")
    return name.removesuffix(" ") if bracket else name


def find_converter(column: str, declared: str) -> Converter | None:
    """Return the converter for the [type] in a column's name, or else for its declared type. Either may be empty."""
    for name in _converter_names(column, declared):
        if name in sqlite3.converters:
            return sqlite3.converters[name]
    return None


@functools.lru_cache(maxsize=1024)
def _converter_names(column: str, declared: str) -> tuple[str, str]:
    in_name = _TYPE_IN_NAME.search(column)
    word = _FIRST_WORD.match(declared)
    return in_name[1].upper() if in_name else "", word[0].upper() if word else ""


def convert(
    row: tuple[Any, ...],
    columns: Sequence[str],
    converters: Sequence[Converter | None],
    text_factory: Callable[[bytes], object],
) -> tuple[Any, ...]:
    """Apply the converters and `text_factory` to a row. Raises OperationalError for text that is not valid UTF-8."""
    values = []
    for value, column, converter in zip(row, columns, converters, strict=True):
        if converter is not None:
            data = b"" if value is None else bytes(value) if isinstance(value, bytes) else str(value).encode()
            values.append(converter(data) if data else None)
        elif isinstance(value, str | InvalidText) and text_factory is not str:
            values.append(text_factory(value.encode() if isinstance(value, str) else bytes(value)))
        elif isinstance(value, InvalidText):
            raise OperationalError(
                f"Could not decode to UTF-8 column '{column}': set text_factory, or CAST the column AS BLOB"
            )
        else:
            values.append(value)
    return tuple(values)


def row_converter(
    columns: Sequence[str], converters: Sequence[Converter | None], *, checks_text: bool
) -> Callable[[tuple[Any, ...]], tuple[Any, ...]]:
    """Return a faster equivalent of `convert` for the default `text_factory`, which skips the other columns."""
    converted_columns = [(index, converter) for index, converter in enumerate(converters) if converter is not None]

    def convert_row(row: tuple[Any, ...]) -> tuple[Any, ...]:
        if checks_text and InvalidText in map(type, row):
            return convert(row, columns, converters, str)
        values = list(row)
        for index, converter in converted_columns:
            if (value := row[index]) is not None:
                data = value if type(value) is bytes else str(value).encode()
                values[index] = converter(data) if data else None
        return tuple(values)

    return convert_row


@functools.lru_cache(maxsize=128)
def native_cursor(columns: tuple[str, ...]) -> sqlite3.Cursor:
    """Return a cursor with these column names. `sqlite3.Row` only accepts names from a real sqlite3 cursor."""
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        cursor = connection.execute(f"SELECT {', '.join(f'0 AS {quoted(name)}' for name in columns)}")
        cursor.close()
        return cursor


def disable_c_part(connection: Any) -> None:
    """Initialize and close a subclass's C base. If it were uninitialized, `sqlite3.Cursor(connection)` would crash."""
    sqlite3.Connection.__init__(connection, ":memory:", check_same_thread=False)
    sqlite3.Connection.close(connection)
