"""Encodes and decodes SQLite's values for Dqlite's protocol: little-endian, and padded to words of 8 bytes.

The functions named `…_at` return the value at an offset, and the offset after it, or raise ProtocolError if the body is
too short.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

Value = int | float | str | bytes | None
Parameters = Sequence[Value]

type _Reader[T] = Callable[[bytes, int], tuple[T, int]]

WORD: Final = 8
_U64: Final = struct.Struct("<Q")
_I64: Final = struct.Struct("<q")
_F64: Final = struct.Struct("<d")


class ProtocolError(ValueError):
    """The bytes are not a valid message, or a value cannot be encoded in this protocol."""


class Ambiguous(ProtocolError):
    """A leader of 0.11.0 has converted a value that may have been NULL (`dbaccessor.sql.column_types`)."""

    def __init__(self) -> None:
        super().__init__(
            "the leader runs version 0.11.0, which cannot tell NULL from 0 or '' in a column of type BOOLEAN, DATE,"
            " DATETIME or TIMESTAMP: finish upgrading the members, or select the column as +name"
        )


class InvalidText(bytes):
    """Text that is not valid UTF-8. SQLite accepts any bytes as text."""


def encode_u64(value: int) -> bytes:
    if not 0 <= value < 2**64:
        raise ProtocolError(f"{value} does not fit in 64 bits")
    return _U64.pack(value)


def encode_text(text: str) -> bytes:
    """Return the text with a NUL at its end, padded to a word. Raises ProtocolError if the text itself contains NUL."""
    try:
        data = text.encode()
    except UnicodeEncodeError as error:
        raise ProtocolError(f"text is not valid Unicode: {error.reason}") from error
    if b"\0" in data:
        raise ProtocolError("text contains NUL and would be truncated by the node")
    return data + bytes(WORD - len(data) % WORD)


def encode_parameters(values: Parameters, schema: int) -> bytes:
    """Encode a statement's parameters: their count, their types, then their values. `schema` 0 allows at most 255."""
    codes = bytearray(struct.pack("<I", len(values)) if schema else bytes([len(values)]))
    data = bytearray()
    for value in values:
        code, encoded = _encode_value(value)
        codes.append(code)
        data += encoded
    return bytes(codes) + bytes(-len(codes) % WORD) + bytes(data)


_INTEGER = 1
_FLOAT = 2
_TEXT_CODE = 3
_BLOB = 4
_NULL = 5
_UNIXTIME = 9
_ISO8601 = 10
_BOOLEAN = 11
_SIZED_TEXT = 12  # Only the engine sends this type, for text that contains NUL.


def _encode_value(value: Value) -> tuple[int, bytes]:
    """Return the type's code and the bytes of a value that `dbaccessor.sql.statements` has checked."""
    if isinstance(value, str):  # A `match` statement would take several times as long.
        return _TEXT_CODE, encode_text(value)
    if isinstance(value, int):
        return _INTEGER, _I64.pack(value)
    if isinstance(value, float):
        return _FLOAT, _F64.pack(value)
    if value is None:
        return _NULL, bytes(WORD)
    return _BLOB, _U64.pack(len(value)) + value + bytes(-len(value) % WORD)


def within(body: bytes, end: int) -> int:
    """Check that `body` has at least `end` bytes, and return `end`. Raises ProtocolError."""
    if end > len(body):
        raise _too_short(body, end)
    return end


def _too_short(body: bytes, end: int) -> ProtocolError:
    return ProtocolError(f"the response is {end - len(body)} bytes too short")


def _number_reader(layout: struct.Struct) -> _Reader[Any]:
    unpack = layout.unpack_from

    def number_at(body: bytes, offset: int) -> tuple[Any, int]:
        try:
            return unpack(body, offset)[0], offset + WORD
        except struct.error:
            raise _too_short(body, offset + WORD) from None

    return number_at


u64_at: Final[_Reader[int]] = _number_reader(_U64)
i64_at: Final[_Reader[int]] = _number_reader(_I64)
_f64_at: Final[_Reader[float]] = _number_reader(_F64)


def text_at(body: bytes, offset: int) -> tuple[str, int]:
    end = body.find(b"\0", offset)
    if end < 0:
        raise ProtocolError("the response contains an unterminated string")
    return body[offset:end].decode("utf-8", "replace"), within(body, offset + (end - offset) // WORD * WORD + WORD)


def _stored_text_at(body: bytes, offset: int) -> tuple[str | InvalidText, int]:
    text, end = text_at(body, offset)
    if "\ufffd" in text and (data := body[offset:end].partition(b"\0")[0]) != text.encode():
        return InvalidText(data), end
    return text, end


def _blob_at(body: bytes, offset: int) -> tuple[bytes, int]:
    size, start = u64_at(body, offset)
    if size > len(body) - start:
        raise ProtocolError(f"a blob of {size} bytes does not fit in the remaining {len(body) - start}")
    return body[start : start + size], within(body, start + size + -size % WORD)


def _sized_text_at(body: bytes, offset: int) -> tuple[str | InvalidText, int]:
    data, end = _blob_at(body, offset)
    try:
        return data.decode(), end
    except UnicodeDecodeError:
        return InvalidText(data), end


def _converted[T](read: _Reader[T]) -> _Reader[T]:
    def value_at(body: bytes, offset: int) -> tuple[T, int]:
        value, end = read(body, offset)
        if not value:
            raise Ambiguous
        return value, end

    return value_at


_READERS: Final[dict[int, _Reader[Value]]] = {
    _INTEGER: i64_at,
    _FLOAT: _f64_at,
    _TEXT_CODE: _stored_text_at,
    _BLOB: _blob_at,
    _NULL: lambda body, offset: (None, within(body, offset + WORD)),
    _UNIXTIME: i64_at,
    _ISO8601: _converted(_stored_text_at),
    _BOOLEAN: _converted(i64_at),
    _SIZED_TEXT: _sized_text_at,
}


# Most rows of a result have the same types.
@functools.lru_cache(maxsize=256)
def readers(codes: bytes, count: int) -> tuple[_Reader[Value], ...]:
    """Return a reader function for each value in a row. `codes` has four bits per value. Raises ProtocolError."""
    within(codes, (count + 1) // 2)
    try:
        return tuple(_READERS[codes[column // 2] >> column % 2 * 4 & 0xF] for column in range(count))
    except KeyError as error:
        raise ProtocolError(f"unknown value type {error}") from None
