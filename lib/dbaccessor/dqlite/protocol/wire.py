"""Encodes requests and decodes responses of Dqlite's client protocol, version 1. No I/O.

A connection begins with HELLO, which the node does not respond to. Every later message has a header (the body's length
in words of 8 bytes, the type and the schema) and a body. The node responds to each request with one message, except a
query: its rows may arrive in several messages, of which the last one is marked as done.
"""

from __future__ import annotations

import enum
import functools
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from dbaccessor.dqlite.protocol import compiled_rows
from dbaccessor.sql import values
from dbaccessor.sql.values import WORD, i64_at, text_at, u64_at
from dbaccessor.sql.values import Ambiguous as Ambiguous
from dbaccessor.sql.values import Parameters as Parameters
from dbaccessor.sql.values import ProtocolError as ProtocolError
from dbaccessor.sql.values import Value as Value

HELLO: Final = struct.pack("<Q", 1)

# The largest body that we accept. We never need a larger one, so a message that claims more is damaged, or an attack.
MAX_BODY_BYTES = 64 << 20

_ROWS: Final = 7  # The type of a response with rows.
# A message's header: the body's length in words, the type, the schema (the body's format), and a flag.
HEADER: Final = struct.Struct("<IBBH")
_STEPS_HEADER: Final = struct.Struct("<4Q2qQ")
_ROWS_DONE: Final = b"\xff" * WORD
_ROWS_MORE: Final = b"\xee" * WORD

_MAX_CACHED_CHARACTERS = 4096  # Encoded statements are cached only up to this many characters.
# A request with more parameters than this uses schema 1, which stores their count in four bytes instead of one.
_MAX_SHORT_PARAMETERS = 255

# Values of `Request.header_flag`, which libdqlite ignores. The leader's proxy uses it to see when a client requests or
# releases its database's write lock.
LOCKS: Final = 1
UNLOCKS: Final = 2
# Marks a request that is sent together with LOCKS: the transaction's first statement, or the query for a grant. The
# engine fails it unless the lock was granted.
FOLLOWS_LOCK: Final = 3
SHARES: Final = 4  # The request waits for the lock, and has released it when it is answered.
REFRESHES: Final = 5  # The engine loads the current schema before it compiles this query.
BEGINS_CONCURRENT: Final = 6  # The request begins a transaction without the lock. FOLLOWS_LOCK can follow it too.
# If this bit is set, the lower bits give the number of seconds that a busy program may stay idle in a transaction.
BUSY_LIMIT: Final = 0x8000


class RequestType(enum.IntEnum):
    """The requests. The comments name the fields: an int is sent as one word of 8 bytes, a str as text."""

    LEADER = 0  # (0,); a placeholder, because a request needs a body
    OPEN = 3  # (name, flags, vfs)
    EXEC_SQL = 8  # (database, statement), and parameters
    QUERY_SQL = 9  # (database, statement), and parameters
    ADD = 12  # (id, address)
    ASSIGN = 13  # (id, role)
    REMOVE = 14  # (id,)
    CLUSTER = 16  # (format,); format 1 has the roles
    TRANSFER = 17  # (id,)
    SERIES = 128  # Like EXEC_SQL. Only our engine has it (`dbaccessor.dqlite.protocol.series`).


class Request(NamedTuple):
    """A message to a node. `fields` must not be empty, because a node never responds to a request without a body."""

    type: RequestType
    fields: tuple[int | str, ...]
    parameters: Parameters = ()
    header_flag: int = 0


class Role(enum.IntEnum):
    """A member's role, with its number on the wire. `str()` returns the word that status and documents use."""

    VOTER = 0
    STANDBY = 1
    SPARE = 2

    def __str__(self) -> str:
        return ("voter", "stand-by", "spare")[self]


@dataclass(frozen=True)
class Member:
    """A node in Raft's configuration."""

    dqlite_id: int
    name: str
    role: Role


@dataclass(frozen=True)
class Failure:
    """The response to a request that has failed."""

    code: int
    message: str


@dataclass(frozen=True)
class Server:
    """The leader that the node knows. If the node knows no leader, the id is 0 and the name is empty."""

    dqlite_id: int
    name: str


@dataclass(frozen=True)
class Members:
    """The response with the configuration in the node's log."""

    members: tuple[Member, ...]


@dataclass(frozen=True)
class Result:
    """The response to a statement without rows."""

    last_insert_id: int
    rows_affected: int


class RowsPart(NamedTuple):
    """Some rows of a result. Use them only when the part with `done` has arrived: until then, the query can fail."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Value, ...], ...]
    done: bool


class Steps(NamedTuple):
    """The response to SERIES. `series.SeriesResult` describes the fields.

    Its body has the words of `_STEPS_HEADER`, the body of a response with rows, two counts for each step, and then the
    error's message and the columns' declared types, each followed by NUL.
    """

    counts: tuple[int, ...]
    returned_counts: tuple[int, ...]
    returned: RowsPart
    declared_types: tuple[str, ...]
    failure: Failure | None
    is_in_transaction: bool
    script_bytes: int
    total_changes: int
    last_rowid: int


@dataclass(frozen=True)
class Empty:
    """The request succeeded. The response contains nothing of use, only the number of a database, or padding."""


Response = Failure | Server | Members | Result | RowsPart | Steps | Empty


def encode(request: Request) -> bytes:
    """Return the bytes of a request. Raises ProtocolError if a value cannot be sent or the request is too large."""
    last_field = request.fields[-1]  # If a request has a statement, it is the last field.
    is_cacheable = isinstance(last_field, str) and len(last_field) <= _MAX_CACHED_CHARACTERS
    body = (_encode_fields_cached if is_cacheable else _encode_fields)(*request.fields)
    schema = 0
    if request.parameters:
        schema = int(len(request.parameters) > _MAX_SHORT_PARAMETERS)
        body += values.encode_parameters(request.parameters, schema)
    if len(body) > MAX_BODY_BYTES:
        raise ProtocolError(
            f"a request of {len(body)} bytes is larger than {MAX_BODY_BYTES} bytes: split large values into parts"
        )
    return HEADER.pack(len(body) // WORD, request.type, schema, request.header_flag) + body


def with_header_flag(request: bytes, flag: int) -> bytes:
    words, kind, schema, _ = HEADER.unpack_from(request)
    return HEADER.pack(words, kind, schema, flag) + request[HEADER.size :]


def _encode_fields(*fields: int | str) -> bytes:
    return b"".join(values.encode_text(f) if isinstance(f, str) else values.encode_u64(f) for f in fields)


# Programs repeat the same few statements, so their encoding is cached.
_encode_fields_cached = functools.lru_cache(maxsize=256)(_encode_fields)


class TooLarge(ProtocolError):
    """The rows of a result are larger than MAX_BODY_BYTES. Repeating the request does not help."""


class Decoder:
    """Turns a stream of bytes into responses. It allocates memory only for bytes that have arrived."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes | memoryview) -> None:
        self._buffer += data

    @property
    def pending(self) -> int:
        return len(self._buffer)

    def next(self) -> Response | None:
        """Return the next complete response, or None if more bytes are needed. Raises ProtocolError."""
        if len(self._buffer) < HEADER.size:
            return None
        words, kind, schema, _extra = HEADER.unpack_from(self._buffer)
        size = words * WORD
        if size > MAX_BODY_BYTES:
            if (kind, schema) == (_ROWS, 0):
                raise TooLarge(f"the result is larger than {MAX_BODY_BYTES} bytes; select less data at a time")
            raise ProtocolError(f"the response declares {size} bytes, but the limit is {MAX_BODY_BYTES}")
        end = HEADER.size + size
        if len(self._buffer) < end:
            return None
        with memoryview(self._buffer) as view:
            body = bytes(view[HEADER.size : end])
        del self._buffer[:end]
        decode = _RESPONSES.get(kind)
        if decode is None or schema != 0:
            raise ProtocolError(f"a response of type {kind}, schema {schema} is not recognized")
        return decode(body)


def _fields(body: bytes, *reads: Callable[[bytes, int], tuple[Any, int]]) -> list[Any]:
    """Read one field of the body with each function in `reads`. Raises ProtocolError if bytes are left over."""
    fields = []
    offset = 0
    for read in reads:
        value, offset = read(body, offset)
        fields.append(value)
    if trailing_bytes := len(body) - offset:
        raise ProtocolError(f"the response has {trailing_bytes} trailing bytes")
    return fields


def _decode_failure(body: bytes) -> Failure:
    """Decode a failure: a code, then a message. After a query, columns and rows may precede the code.

    So search for the code from the end. The code is a small number in one word, so this word contains NUL. The message
    is text, and contains NUL only in its last word.
    """
    start = len(body) - WORD
    while start >= WORD and 0 not in body[start - WORD : start]:
        start -= WORD
    if start < WORD or 0 not in body[-WORD:]:
        raise ProtocolError("the failure response has no error code")
    code, _ = u64_at(body, start - WORD)
    if code > 0xFFFFFFFF:
        raise ProtocolError(f"the failure response has invalid error code {code}")
    return Failure(code, body[start:].split(b"\0", 1)[0].decode("utf-8", "replace"))


# The decoded leader and members are cached, because the node sends the same bytes until the cluster changes. Every
# linearizable read asks for the members, and some reads also ask for the leader.
@functools.lru_cache(maxsize=8)
def _decode_server(body: bytes) -> Server:
    return Server(*_fields(body, u64_at, text_at))


@functools.lru_cache(maxsize=8)
def _decode_members(body: bytes) -> Members:
    count, _ = u64_at(body, 0)
    if count > len(body) // (3 * WORD):
        raise ProtocolError(f"{count} members do not fit in {len(body)} bytes")
    _, *fields = _fields(body, u64_at, *(u64_at, text_at, u64_at) * count)
    members: list[Member] = []
    for dqlite_id, name, role in zip(fields[::3], fields[1::3], fields[2::3], strict=True):
        if role > Role.SPARE:
            raise ProtocolError(f"{name} has unknown role {role}")
        members.append(Member(dqlite_id, name, Role(role)))
    return Members(tuple(members))


# Cached, because a program's statements keep reporting the same few counts.
@functools.lru_cache(maxsize=8)
def _decode_result(body: bytes) -> Result:
    return Result(*_fields(body, i64_at, u64_at))


def _decode_empty(body: bytes) -> Empty:
    _fields(body, u64_at)
    return Empty()


def _decode_rows(body: bytes) -> RowsPart:
    count, offset = u64_at(body, 0)
    if count > (len(body) - offset) // WORD:
        raise ProtocolError(f"{count} columns do not fit in {len(body) - offset} bytes")
    columns: list[str] = []
    for _ in range(count):
        name, offset = text_at(body, offset)
        columns.append(name)
    if compiled_rows.is_worthwhile(len(body) - offset) and body.endswith((_ROWS_DONE, _ROWS_MORE)):
        decoded = compiled_rows.decode(body[offset:-WORD], count)
        if decoded is not None:
            return RowsPart(tuple(columns), decoded, body.endswith(_ROWS_DONE))
    rows: list[tuple[Value, ...]] = []
    # A row begins with the type codes of its values, four bits each. After the last row comes _ROWS_DONE or _ROWS_MORE.
    # These markers cannot be mistaken for type codes, because the types 14 and 15 do not exist.
    code_bytes = ((count + 1) // 2 + WORD - 1) // WORD * WORD
    while (marker := body[offset : offset + WORD]) != _ROWS_DONE and marker != _ROWS_MORE:
        if not count:
            raise ProtocolError("the response has a row without columns")
        readers = values.readers(body[offset : offset + code_bytes], count)
        offset += code_bytes
        row: list[Value] = []
        for read in readers:
            value, offset = read(body, offset)
            row.append(value)
        rows.append(tuple(row))
    if trailing_bytes := len(body) - offset - WORD:
        raise ProtocolError(f"the response has {trailing_bytes} trailing bytes")
    return RowsPart(tuple(columns), tuple(rows), marker == _ROWS_DONE)


def _decode_steps(body: bytes) -> Steps:
    rows_at = values.within(body, _STEPS_HEADER.size)
    count, script_bytes, code, is_in_transaction, total_changes, rowid, rows_bytes = _STEPS_HEADER.unpack_from(body)
    counts_at = rows_at + rows_bytes
    texts_at = values.within(body, counts_at + 2 * count * WORD)
    returned = _decode_rows(body[rows_at:counts_at])
    counts = struct.unpack_from(f"<{2 * count}Q", body, counts_at)
    message, *types = body[texts_at:].decode("utf-8", "replace").split("\0")
    return Steps(
        counts[::2],
        counts[1::2],
        returned,
        tuple(types[: len(returned.columns)]),
        Failure(code, message) if code else None,
        bool(is_in_transaction),
        script_bytes,
        total_changes,
        rowid,
    )


_RESPONSES: Final[dict[int, Callable[[bytes], Response]]] = {
    0: _decode_failure,
    1: _decode_server,
    3: _decode_members,
    4: _decode_empty,
    6: _decode_result,
    _ROWS: _decode_rows,
    8: _decode_empty,
    128: _decode_steps,
}
