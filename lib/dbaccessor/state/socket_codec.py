"""The framing on a member's sockets. Health checks load this module, so it imports little.

Every message is JSON. A *line* ends with a newline, and a *reply* ends when the member closes the connection.

    socket            the caller sends   the member sends
    status.socket     nothing            one reply
    commands.socket   one line           one reply
    hints.socket      one line           one reply
    users.socket      lines              lines

Programs and commands of released versions use these sockets too, so neither form may change.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from typing import Final

import msgspec

from dbaccessor.support import decoding

_RECEIVE_BYTES: Final = 64 * 1024


def encode_line(message: object) -> bytes:
    # Unlike msgspec, json can encode a file name that is not UTF-8.
    return json.dumps(msgspec.to_builtins(message)).encode() + b"\n"


def decode_line[T](line: bytes, kind: type[T]) -> T | None:
    """Return the message in a line, or None if it is not of this kind."""
    try:
        return decoding.convert(json.loads(line), kind)
    except (ValueError, msgspec.ValidationError):
        return None


def encode_reply(message: object) -> bytes:
    return msgspec.json.encode(message)


def send_line(stream: socket.socket, message: object) -> None:
    """Send one message. Raises OSError instead of triggering SIGPIPE."""
    stream.sendall(encode_line(message), socket.MSG_NOSIGNAL)


def receive_lines(stream: socket.socket) -> Iterator[bytes]:
    """Yield each complete line until the connection closes. Raises OSError."""
    rest = b""
    for part in _receive(stream):
        *lines, rest = (rest + part).split(b"\n")
        yield from lines


def receive_reply(stream: socket.socket) -> bytes:
    """Return everything received until the connection closes. Raises OSError."""
    return b"".join(_receive(stream))


def _receive(stream: socket.socket) -> Iterator[bytes]:
    while part := stream.recv(_RECEIVE_BYTES):
        yield part
