"""Utilities for asyncio connections: closing them, detecting dead peers, and reducing their memory use."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from asyncio import sslproto

_TLS_BUFFER_BYTES = 16 * 1024


def abort(transport: asyncio.WriteTransport) -> None:
    """Close a connection immediately, without flushing unsent bytes. It may already be closed."""
    # In Python 3.12, abort() raises AttributeError if the transport has closed itself with bytes left to send.
    with contextlib.suppress(AttributeError):
        transport.abort()


def shut_down(descriptor: int) -> None:
    """Shut down a connection, including in processes that inherited it. It may already be closed.

    Both halves are shut down, because a node that is blocked sending a response reads nothing, not even the end of
    the stream. This takes a descriptor, because the sockets of uvloop's transports refuse `shutdown`.
    """
    with contextlib.suppress(OSError, ValueError):
        borrowed = socket.socket(fileno=descriptor)
        try:
            borrowed.shutdown(socket.SHUT_RDWR)
        finally:
            borrowed.detach()


def end_if_silent(stream: socket.socket, seconds: int) -> None:
    """Make the kernel close this TCP connection if the peer is silent for this long."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, seconds - 1)
    # The kernel sends no probes while sent data is not acknowledged. This option sets the same limit for that case.
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * seconds)


def reset_on_close(stream: socket.socket, *, enabled: bool) -> None:
    """Set whether closing this TCP connection, or the exit of its process, resets it and discards the unsent data."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))


def keep_tls_buffers_small() -> None:
    """Reduce asyncio's read buffer for every TLS connection of this process.

    asyncio allocates 256 KiB for each connection and fills them with zeros, which is half a gigabyte for two thousand
    agents. Agents send short messages, and longer ones are read in several steps.
    """
    if getattr(sslproto.SSLProtocol, "max_size", 0) > _TLS_BUFFER_BYTES:
        sslproto.SSLProtocol.max_size = _TLS_BUFFER_BYTES
