"""Opens blocking connections to members, as `dbaccessor.network.dial` opens asynchronous ones."""

from __future__ import annotations

import socket

from dbaccessor.network import dial, preamble
from dbaccessor.network.dial import Caller, Dialer, DialError
from dbaccessor.network.preamble import Answer, Purpose
from dbaccessor.state.identity import controller_of
from dbaccessor.tls.certfiles import BadCredentials


def open_socket(dialer: Dialer, caller: Caller, name: str, purpose: Purpose, token: int = 0) -> socket.socket:
    """Return a socket to the node `name`, whose controller has accepted `purpose`. Raises DialError."""
    ip, stream = dialer.address_of(name), None
    try:
        stream = socket.create_connection((ip, dialer.book.port), dialer.timing.connect_seconds)
        dial.prepare(stream)
        stream.settimeout(dialer.timing.connect_tls_seconds)  # Also in clear: a program's threads wait for each other.
        if dialer.keyring is not None:
            contexts = dialer.keyring.current()
            stream = contexts.client.wrap_socket(stream)
            preamble.check_peer(contexts.identify(stream), controller_of(name))
        stream.sendall(preamble.encode(caller.hello(purpose, target=name, token=token)))
        length = preamble.body_length(read_exactly(stream, preamble.HEADER.size))
        answer = preamble.decode(Answer, read_exactly(stream, length))
        if not answer.accepted:
            raise ConnectionRefusedError(f"it refuses: {answer.reason}")
    except BaseException as error:
        if stream is not None:
            stream.close()
        if isinstance(error, OSError | EOFError | BadCredentials):
            raise DialError(f"{name} at {ip}: {dial.describe(error)}") from error
        raise
    return stream


def read_exactly(stream: socket.socket, size: int) -> bytes:
    """Raises EOFError and OSError."""
    data = b""
    while len(data) < size:
        if not (more := stream.recv(size - len(data))):
            raise EOFError("the connection has ended")
        data += more
    return data
