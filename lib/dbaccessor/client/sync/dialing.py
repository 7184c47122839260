"""Opens blocking connections to members, as `dbaccessor.network.dial` opens asynchronous ones."""

from __future__ import annotations

import contextlib
import functools
import socket
from collections.abc import Generator, Iterable
from concurrent import futures

from dbaccessor.client.sync import shield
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


def open_concurrently(
    dialer: Dialer, caller: Caller, names: Iterable[str], purpose: Purpose
) -> Generator[tuple[str, socket.socket]]:
    """Dial all the nodes, and yield each name with its socket as soon as it is open. Failed dials are skipped.

    Closing the generator does not wait for the remaining dials, whose sockets are closed when they open.
    """

    def dial_one(name: str, outcome: futures.Future[socket.socket | None]) -> None:
        connected_socket = None
        try:
            with contextlib.suppress(DialError):
                connected_socket = open_socket(dialer, caller, name, purpose)
        finally:
            outcome.set_result(connected_socket)

    pending = {}
    try:
        for name in names:
            outcome: futures.Future[socket.socket | None] = futures.Future()
            if shield.start(functools.partial(dial_one, name, outcome)):
                pending[outcome] = name
        for outcome in futures.as_completed(pending):  # Each dial has its own deadline.
            name = pending.pop(outcome)
            if (connected_socket := outcome.result()) is not None:
                yield name, connected_socket
    finally:
        for outcome in pending:
            outcome.add_done_callback(_close_unused)


def _close_unused(outcome: futures.Future[socket.socket | None]) -> None:
    if (connected_socket := outcome.result()) is not None:
        connected_socket.close()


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
