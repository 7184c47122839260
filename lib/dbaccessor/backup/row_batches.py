"""Turns a table's rows into encoded INSERT requests, for `dbaccessor.backup.sql_dump`.

This dominates the time of an import. It therefore bypasses `dbaccessor.sql.values`, and never decodes text: the rows
must come from a connection whose `text_factory` is `bytearray`.
"""

from __future__ import annotations

import itertools
import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.sql.values import WORD, encode_text

_MAX_BYTES: Final = 1 << 20
_LONG_PARAMETERS: Final = 1  # The request schema that allows more than 255 parameters.
_TYPE_CODES: Final = {int: 1, float: 2, bytearray: 3, bytes: 4, type(None): 5}
# Text ends with at least one NUL. A blob is only padded to a word.
_TEXT_ENDS: Final = tuple(bytes(WORD - length) for length in range(WORD))
_pack_integer: Final = struct.Struct("<q").pack
_pack_float: Final = struct.Struct("<d").pack

_Row = Sequence[Any]


def encode(table: str, columns: str, rows: Iterable[_Row], max_rows: int) -> Iterator[tuple[bytes, int]]:
    """Yield each request and its number of rows. `table` and `columns` are SQL. Raises Refused for an oversized row."""
    # OR ABORT overrides a constraint's ON CONFLICT clause, which could silently drop a row.
    head = f"INSERT OR ABORT INTO {table} ({columns}) VALUES "
    batch: list[_Row] = []
    marks: list[str] = []
    data = bytearray()
    plain_marks = ""
    for row in rows:
        row_marks = plain_marks = plain_marks or ",".join("?" * len(row))
        if (encoded := _encode_row(row)) is None:
            row_marks = ",".join("CAST(? AS TEXT)" if type(value) is bytearray else "?" for value in row)
            row = [bytes(value) if type(value) is bytearray else value for value in row]
            encoded = _encode_row(row)
            assert encoded is not None
        if batch and (len(batch) == max_rows or len(data) + len(encoded) > _MAX_BYTES):
            yield _request(table, head, batch, marks, data), len(batch)
            batch, marks, data = [], [], bytearray()
        batch.append(row)
        marks.append(row_marks)
        data += encoded
    if batch:
        yield _request(table, head, batch, marks, data), len(batch)


def _encode_row(row: _Row) -> bytearray | None:
    """Return the row's values, or None if it has text with a NUL, which the protocol can only carry as a blob."""
    data = bytearray()
    for value in row:
        kind = type(value)
        if kind is int:
            data += _pack_integer(value)
        elif kind is bytearray:
            if 0 in value:
                return None
            data += value
            data += _TEXT_ENDS[len(value) % WORD]
        elif kind is float:
            data += _pack_float(value)
        elif value is None:
            data += _TEXT_ENDS[0]
        else:
            data += _pack_integer(len(value))
            data += value
            data += bytes(-len(value) % WORD)
    return data


def _request(table: str, head: str, rows: Sequence[_Row], marks: Sequence[str], data: bytearray) -> bytes:
    codes = bytes(map(_TYPE_CODES.__getitem__, map(type, itertools.chain.from_iterable(rows))))
    types = len(codes).to_bytes(4, "little") + codes
    start = bytes(WORD) + encode_text(f"{head}({'),('.join(marks)})") + types + bytes(-len(types) % WORD)
    if (size := len(start) + len(data)) > wire.MAX_BODY_BYTES:
        raise errors.Refused(
            f"a row of {table} has {size >> 20} MiB, but a running cluster can only load rows of up to"
            f" {wire.MAX_BODY_BYTES >> 20} MiB: split the value, or stop the cluster and replace all of its data"
        )
    return b"".join((wire.HEADER.pack(size // WORD, wire.RequestType.EXEC_SQL, _LONG_PARAMETERS, 0), start, data))
