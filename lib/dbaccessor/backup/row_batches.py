"""Turns a table's rows into encoded INSERT requests, for `dbaccessor.backup.sql_dump`.

This dominates the time of an import. It therefore bypasses `dbaccessor.sql.values`, and never decodes text: the rows
must come from a connection whose `text_factory` is `bytearray`.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.sql.values import WORD, encode_text

_MAX_BYTES: Final = 1 << 20
_LONG_PARAMETERS: Final = 1  # The request schema that allows more than 255 parameters.
_INTEGER, _FLOAT, _TEXT, _BLOB, _NULL = range(1, 6)
# Text ends with at least one NUL. A blob is only padded to a word.
_TEXT_ENDS: Final = tuple(bytes(WORD - length) for length in range(WORD))
_pack_integer: Final = struct.Struct("<q").pack
_pack_float: Final = struct.Struct("<d").pack

type _Row = Sequence[Any]


def encode(table: str, columns: str, rows: Iterable[_Row], max_rows: int) -> Iterator[tuple[bytes, int]]:
    """Yield each request and its number of rows. `table` and `columns` are SQL. Raises Refused for an oversized row."""
    # OR ABORT overrides a constraint's ON CONFLICT clause, which could silently drop a row.
    head = f"INSERT OR ABORT INTO {table} ({columns}) VALUES "
    marks: list[str] = []
    codes = bytearray()
    data = bytearray()
    plain_marks = ""
    for row in rows:
        row_marks = plain_marks = plain_marks or ",".join("?" * len(row))
        code_count, size = len(codes), len(data)
        if not _append_row(row, codes, data):
            del codes[code_count:], data[size:]
            row_marks = ",".join("CAST(? AS TEXT)" if type(value) is bytearray else "?" for value in row)
            _append_row([bytes(value) if type(value) is bytearray else value for value in row], codes, data)
        if marks and (len(marks) == max_rows or len(data) > _MAX_BYTES):
            yield _request(table, head, marks, codes[:code_count], data[:size]), len(marks)
            marks, codes, data = [], codes[code_count:], data[size:]
        marks.append(row_marks)
    if marks:
        yield _request(table, head, marks, codes, data), len(marks)


def _append_row(row: _Row, codes: bytearray, data: bytearray) -> bool:
    """Append the row's types and values. Return False at text with a NUL, which the protocol carries only as a blob."""
    for value in row:
        kind = type(value)
        if kind is int:
            codes.append(_INTEGER)
            data += _pack_integer(value)
        elif kind is bytearray:
            if 0 in value:
                return False
            codes.append(_TEXT)
            data += value
            data += _TEXT_ENDS[len(value) % WORD]
        elif kind is float:
            codes.append(_FLOAT)
            data += _pack_float(value)
        elif value is None:
            codes.append(_NULL)
            data += _TEXT_ENDS[0]
        else:
            codes.append(_BLOB)
            data += _pack_integer(len(value))
            data += value
            data += bytes(-len(value) % WORD)
    return True


def _request(table: str, head: str, marks: Sequence[str], codes: bytearray, data: bytearray) -> bytes:
    types = len(codes).to_bytes(4, "little") + codes
    start = bytes(WORD) + encode_text(f"{head}({'),('.join(marks)})") + types + bytes(-len(types) % WORD)
    if (size := len(start) + len(data)) > wire.MAX_BODY_BYTES:
        raise errors.Refused(
            f"a row of {table} has {size >> 20} MiB, but a running cluster can only load rows of up to"
            f" {wire.MAX_BODY_BYTES >> 20} MiB: split the value, or stop the cluster and replace all of its data"
        )
    return b"".join((wire.HEADER.pack(size // WORD, wire.RequestType.EXEC_SQL, _LONG_PARAMETERS, 0), start, data))
