"""A connection to the leader that sends arbitrary bytes and skips over responses of any size."""

from __future__ import annotations

import contextlib
import socket
import ssl
import time
from collections.abc import Iterable

from dbaccessor import __version__
from dbaccessor.dqlite.protocol import wire
from dbaccessor.network import handshake
from dbaccessor.network.handshake import Answer, Hello
from unchecked import steps

_PORT = 17666
_CONNECT_SECONDS = 10
_MAX_KEPT_BYTES = 1 << 20
# The client disconnects instead of reading more than this.
_MAX_ANSWER_BYTES = 100 << 20
_ROWS = 7
_MORE_ROWS = b"\xee" * 8


class EndlessAnswer(Exception):
    """The member keeps resending the column names."""


class Link:
    """All methods raise OSError if the member closes the connection, or is too slow."""

    def __init__(self, addresses: Iterable[str], context: ssl.SSLContext) -> None:
        for address in addresses:
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                plain = stack.enter_context(socket.create_connection((address, _PORT), _CONNECT_SECONDS))
                plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._stream = stack.enter_context(context.wrap_socket(plain))
                self.address = address
                found = self._greet(Hello(purpose="identity"))
                hello = Hello(purpose="client", cluster_uuid=found.cluster_uuid, epoch=found.epoch, version=__version__)
                if found.leading and self._greet(hello).accepted:
                    self._stream.sendall(wire.HELLO)
                    stack.pop_all()
                    return
        raise ConnectionRefusedError("no leader accepts the connection")

    def open(self, database: str) -> bytes:
        request = steps.message(steps.Kind.OPEN, steps.text(database) + steps.word(0) + steps.text(""))
        return self.ask(steps.Send(request), _CONNECT_SECONDS)

    def ask(self, request: steps.Send, seconds: float) -> bytes:
        """Return the messages of the last response, up to one megabyte."""
        self._deadline = time.monotonic() + seconds
        self._stream.settimeout(seconds)
        self._stream.sendall(request.data)
        answers = [self._read_answer() for _ in range(request.answers)]
        return answers[-1] if answers else b""

    def skip(self, count: int, seconds: float) -> None:
        self._deadline = time.monotonic() + seconds
        self._read(count)

    def interrupt(self) -> None:
        """Make a call that is in progress on another thread fail immediately."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._stream, socket.SHUT_RDWR)

    def close(self) -> None:
        self._stream.close()

    def _greet(self, hello: Hello) -> Answer:
        self._deadline = time.monotonic() + _CONNECT_SECONDS
        self._stream.sendall(handshake.encode(hello))
        return handshake.decode(Answer, self._read(handshake.body_length(self._read(handshake.HEADER.size))))

    def _read_answer(self) -> bytes:
        kept = bytearray()
        total = 0
        while True:
            header = self._read(wire.HEADER.size)
            words, kind, _, _ = wire.HEADER.unpack(header)
            total += 8 * words
            if total > _MAX_ANSWER_BYTES:
                raise ConnectionAbortedError("the answer is too long")
            body = self._read(8 * words)
            if kind == _ROWS and not kept and body[_end_of_names(body) :] == _MORE_ROWS:
                raise EndlessAnswer("a part of a result has no row, so the result never ends")
            if total < _MAX_KEPT_BYTES:
                kept += header + body
            if kind != _ROWS or not body.endswith(_MORE_ROWS):
                return header + body if kind == steps.FAILURE else bytes(kept)

    def _read(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            self._stream.settimeout(max(0.001, self._deadline - time.monotonic()))
            if not (chunk := self._stream.recv(min(count - len(data), 1 << 16))):
                raise ConnectionResetError("the member has closed the connection")
            data += chunk
        return bytes(data)


def _end_of_names(rows: bytes) -> int:
    end = 8
    for _ in range(int.from_bytes(rows[:8], "little")):
        end = rows.index(0, end) // 8 * 8 + 8
    return end
