"""Opens blocking connections to members, as `dbaccessor.network.dial` opens asynchronous ones."""

from __future__ import annotations

import contextlib
import socket

from dbaccessor.network import dial, handshake, lookup
from dbaccessor.network.dial import Caller, Dialer, DialError, RefusedByPeer, Unsupported
from dbaccessor.network.handshake import Hello, Purpose
from dbaccessor.network.lookup import Endpoint
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.state.identity import controller_of


def open_socket(dialer: Dialer, caller: Caller, name: str, purpose: Purpose, is_extra: bool = False) -> socket.socket:
    """Return a socket to the node `name`, whose controller has accepted `purpose`. Raises DialError."""
    address = dialer.address_of(name)
    hello = caller.hello(purpose, target=name, is_extra=is_extra)
    try:
        targets = lookup.resolve_blocking(
            address, dialer.book.port, dialer.lookup_seconds, local_only=dialer.local_only
        )
        for endpoint in targets[:-1]:
            with contextlib.suppress(OSError, EOFError):
                return _open(dialer, endpoint, hello)
        return _open(dialer, targets[-1], hello)
    except (RefusedByPeer, Unsupported):
        raise
    except (OSError, EOFError, BadCredentials) as error:
        raise DialError(f"{name} at {address}: {dial.describe(error)}") from error


def _open(dialer: Dialer, endpoint: Endpoint, hello: Hello) -> socket.socket:
    stream = peer = None
    try:
        stream = socket.create_connection(endpoint.pair, dialer.timing.connect_seconds)
        dial.prepare(stream)
        # Even without TLS, since a program's threads wait for each other.
        stream.settimeout(dialer.timing.connect_tls_seconds)
        if dialer.keyring is not None:
            contexts = dialer.keyring.current()
            stream = contexts.client.wrap_socket(stream)
            peer = contexts.identify(stream)
            handshake.check_peer(peer, controller_of(hello.target))
        stream.sendall(dialer.encode(hello))
        length = handshake.body_length(read_exactly(stream, handshake.HEADER.size))
        dialer.check_answer(hello, read_exactly(stream, length), stream, peer)
    except BaseException:
        endpoint.avoid()
        if stream is not None:
            stream.close()
        raise
    return stream


def read_exactly(stream: socket.socket, size: int) -> bytes:
    """Read exactly `size` bytes. Raises EOFError or OSError."""
    data = b""
    while len(data) < size:
        if not (chunk := stream.recv(size - len(data))):
            raise EOFError("the connection was closed")
        data += chunk
    return data
