"""A connection to a node that sends requests verbatim, bypassing our client's checks."""

from __future__ import annotations

import select
import socket
import struct

from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType

DEADLINE_SECONDS = 30
_DUMP = 15
_FILES = 9


class WireLink:
    """Connects to a node on a loopback port, or on an abstract socket, and opens `database` unless that is None."""

    def __init__(self, place: int | str, database: str | None = "main") -> None:
        if isinstance(place, int):
            self.stream = socket.create_connection(("127.0.0.1", place))
        else:
            self.stream = socket.socket(socket.AF_UNIX)
            self.stream.connect(f"\0{place}")
        self.stream.settimeout(DEADLINE_SECONDS)
        self._decoder = wire.Decoder()
        self.stream.sendall(wire.HELLO)
        if database is not None:
            assert isinstance(self.open(database), wire.Empty)

    def __enter__(self) -> WireLink:
        return self

    def __exit__(self, *_: object) -> None:
        self.stream.close()

    def send(self, kind: int, *fields: int | str, parameters=()) -> None:
        self.stream.sendall(wire.encode(wire.Request(kind, fields, parameters)))

    def receive(self):
        """Return the next response, or None if the node has closed the connection."""
        while (response := self._decoder.next()) is None:
            if not (data := self.stream.recv(1 << 20)):
                return None
            self._decoder.feed(data)
        return response

    def receive_bytes(self) -> tuple[int, bytes]:
        """Return the type and the body of a response that our client cannot decode."""
        with self.stream.makefile("rb", buffering=0) as file:
            words, kind = struct.unpack("<IB3x", file.read(8))
            body = bytearray()
            while len(body) < 8 * words and (data := file.read(8 * words - len(body))):
                body += data
        return kind, bytes(body)

    def has_response(self) -> bool:
        return bool(select.select([self.stream], [], [], 0)[0])

    def dump(self, database: str) -> bytes:
        """Return the committed pages that the node has in its memory, or b"" if it has no such database."""
        self.send(_DUMP, database)
        kind, body = self.receive_bytes()
        if kind != _FILES:
            return b""
        size_at = 8 + (len(database) // 8 + 1) * 8
        return body[size_at + 8 :][: int.from_bytes(body[size_at : size_at + 8], "little")]

    def open(self, database: str):
        self.send(RequestType.OPEN, database, 0, "")
        return self.receive()

    def execute(self, sql: str, *parameters):
        self.send(RequestType.EXEC_SQL, 0, sql, parameters=parameters)
        return self.receive()

    def run(self, sql: str, *parameters) -> None:
        response = self.execute(sql, *parameters)
        assert isinstance(response, wire.Result), response

    def start_query(self, sql: str, *parameters) -> None:
        self.send(RequestType.QUERY_SQL, 0, sql, parameters=parameters)

    def rows(self):
        """Return all rows of the query that was started, or its failure."""
        rows = []
        while isinstance(part := self.receive(), wire.RowsPart):
            rows += part.rows
            if part.done:
                return rows
            assert part.rows, "the result will never end"
        return part

    def query(self, sql: str, *parameters):
        self.start_query(sql, *parameters)
        return self.rows()
