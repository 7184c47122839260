"""Encodes and decodes the MessagePack messages that `engine_sqlite` exchanges with engine/src/local_query.c."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from dbaccessor.client.local_reads import queries
from dbaccessor.client.local_reads.queries import PartWithInvalidText
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

# msgspec raises one of these, depending on its version, for text that is not valid UTF-8.
INVALID_TEXT_ERRORS: Final = (UnicodeDecodeError, msgspec.DecodeError)
_PLAIN_TYPES: Final = frozenset({int, float, str, bytes, type(None)})
# The engine encodes every string as MessagePack's "str 32": this byte, a four-byte length, and then the text.
_TEXT_TAG: Final = 0xDB
_TEXT_HEADER_BYTES: Final = 5

# Threads may share these decoders, because their types contain no Struct (`dbaccessor.support.decoding`).
_Decoder: Final = msgspec.msgpack.Decoder  # noqa: TID251
_decode_valid_result: Final = _Decoder(tuple[list[tuple[Any, ...]], tuple[str, ...]]).decode
_split_result: Final = _Decoder(tuple[list[list[msgspec.Raw]], list[msgspec.Raw]]).decode

decode: Final = _Decoder().decode
encode: Final = msgspec.msgpack.encode


def encode_query(sql: str, values: tuple[Value, ...]) -> bytes:
    """Return the request that starts a query: one array with the SQL, and then the values of its parameters."""
    request = (sql, *values)
    if _PLAIN_TYPES.issuperset(map(type, request)):
        return encode(request)
    return encode([to_plain_value(item) for item in request])


def decode_result(output: bytes) -> tuple[list[tuple[Any, ...]], tuple[str, ...]]:
    """Return the rows in the engine's output, and the names of their columns."""
    try:
        return _decode_valid_result(output)
    except INVALID_TEXT_ERRORS as error:
        interruptions.reraise_if_from_signal(error)
        return _decode_result_with_invalid_text(output)


def to_plain_value(value: Any) -> Value:
    """Convert an instance of a subclass, such as a bool or an enum, to the base type that SQLite stores.

    As in sqlite3, a subclass's own `__str__` or `__int__` is ignored. Raises OverflowError for an integer of more than
    64 bits, and TypeError for a value of any other type.
    """
    if value is None:
        return None
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        if not -(2**63) <= value < 2**63:
            raise OverflowError
        return int.__int__(value)
    if isinstance(value, float):
        return float.__float__(value)
    return bytes(memoryview(value))


def _decode_result_with_invalid_text(output: bytes) -> tuple[PartWithInvalidText, tuple[str, ...]]:
    """Decode the values one at a time. This is slow, but keeps one invalid string from affecting the others."""
    raw_rows, raw_names = _split_result(output)
    rows = PartWithInvalidText([tuple(map(_decode_value, raw_row)) for raw_row in raw_rows])
    names = [bytes(raw_name)[_TEXT_HEADER_BYTES:].decode(errors="replace") for raw_name in raw_names]
    return rows, tuple(names)


def _decode_value(raw: msgspec.Raw) -> Any:
    data = bytes(raw)
    if data[0] == _TEXT_TAG:
        return queries.decode_text(data[_TEXT_HEADER_BYTES:])
    return decode(data)
