"""The steps of a scenario. They encode requests without our client's code, which would reject many of them."""

from __future__ import annotations

import enum
import random
import struct
from collections.abc import Callable, Generator
from dataclasses import dataclass

from dbaccessor.dqlite.protocol import wire

FAILURE = 0  # A response type.


class Kind(enum.IntEnum):
    """The requests of libdqlite's protocol.h that change neither the members nor the leader."""

    LEADER = 0
    CLIENT = 1
    HEARTBEAT = 2
    OPEN = 3
    PREPARE = 4
    EXEC = 5
    QUERY = 6
    FINALIZE = 7
    EXEC_SQL = 8
    QUERY_SQL = 9
    INTERRUPT = 10
    DUMP = 15
    CLUSTER = 16
    DESCRIBE = 18
    UNKNOWN = 200


@dataclass(frozen=True)
class Send:
    """Send bytes to the member, read `answers` complete responses, and pass the last one to the scenario.

    If the connection closes, the scenario ends too, unless the bytes are malformed. In that case it continues on a new
    connection.
    """

    data: bytes
    answers: int = 1
    is_malformed: bool = False


@dataclass(frozen=True)
class Leave:
    """Close the connection after a delay. The next Send opens a new one."""

    after_seconds: float = 0
    after_bytes: int = 0  # Read this many bytes first.


@dataclass(frozen=True)
class Connect:
    """Continue on another connection. The previous one stays open until the scenario ends.

    `database` is the name to open, in which `{}` is replaced by the client's own. With None, no database is opened.
    """

    database: str | None = "{}"


Steps = Generator[Send | Leave | Connect, bytes, None]
Story = Callable[[random.Random], Steps]


def padded(data: bytes) -> bytes:
    return data + bytes(-len(data) % 8)


def word(number: int) -> bytes:
    return (number % 2**64).to_bytes(8, "little")


def text(value: str | bytes) -> bytes:
    return padded((value.encode() if isinstance(value, str) else value) + b"\0")


def message(kind: int, body: bytes, schema: int = 0, mark: int = 0) -> bytes:
    body = padded(body)
    return wire.HEADER.pack(len(body) // 8, kind, schema, mark) + body


def parameters(values: tuple[object, ...]) -> bytes:
    """Return the values in schema 1, which has four bytes for their count."""
    encoded = [_parameter(value) for value in values]
    types = struct.pack("<I", len(values)) + bytes(code for code, _ in encoded)
    return padded(types) + b"".join(data for _, data in encoded) if values else b""


def _parameter(value: object) -> tuple[int, bytes]:
    match value:
        case int():
            return 1, word(value)
        case float():
            return 2, struct.pack("<d", value)
        case str():
            return 3, text(value)
        case bytes():
            return 4, word(len(value)) + padded(value)
    return 5, word(0)


def execute(sql: str | bytes, *values: object, answers: int = 1) -> Send:
    return Send(message(Kind.EXEC_SQL, word(0) + text(sql) + parameters(values), 1), answers)


def query(sql: str | bytes, *values: object, answers: int = 1) -> Send:
    return Send(message(Kind.QUERY_SQL, word(0) + text(sql) + parameters(values), 1), answers)


def either(r: random.Random, sql: str | bytes, *values: object) -> Send:
    return r.choice((execute, query))(sql, *values)


def rows(answer: bytes) -> list[tuple[wire.Value, ...]]:
    """Return the rows of a short response, or no rows if it is a failure."""
    decoder = wire.Decoder()
    decoder.feed(answer)
    return [row for part in iter(decoder.next, None) if isinstance(part, wire.RowsPart) for row in part.rows]


def failure(answer: bytes) -> str | None:
    """Return the message of a failure response."""
    if answer and answer[4] == FAILURE:
        # Column names and some rows may precede the code and the message.
        return answer.rstrip(b"\0").rpartition(b"\0")[2].decode(errors="replace")
    return None


def numbers(count: int | None = None) -> str:
    """Return the start of a statement that defines the table n (i). Without a count, the table is infinite."""
    return f"WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n{f' LIMIT {count}' if count else ''})"


def listed(form: str, count: int, between: str = ", ") -> str:
    """Repeat `form`, with `{0}` as a counter and `{1}` as its successor."""
    return between.join(form.format(n, n + 1) for n in range(count))
