"""Adjusts asyncio's connections: how they end, and how much memory they take."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from asyncio import sslproto

_TLS_BUFFER_BYTES = 16 * 1024


def abort(transport: asyncio.WriteTransport) -> None:
    """Close a connection at once, without waiting for unsent bytes. It may be closed already."""
    # In Python 3.11, abort() raises AttributeError if a TLS transport was closed twice, and if a transport has closed
    # itself with bytes left to send.
    with contextlib.suppress(AttributeError):
        transport.abort()


def stop_sending(descriptor: int) -> None:
    """Shut down the sending half of a connection, also in processes that have inherited it. It may be closed already.

    This takes a descriptor, because the sockets of uvloop's transports refuse `shutdown`.
    """
    with contextlib.suppress(OSError, ValueError):
        borrowed = socket.socket(fileno=descriptor)
        try:
            borrowed.shutdown(socket.SHUT_WR)
        finally:
            borrowed.detach()


def end_if_silent(stream: socket.socket, seconds: int) -> None:
    """Let the kernel end this TCP connection if the other machine is silent for this long."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, seconds - 1)
    # The kernel sends no probes while sent data is not acknowledged. This option sets the same limit for that case.
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * seconds)


def keep_tls_buffers_small() -> None:
    """Reduce asyncio's read buffer for every TLS connection of this process.

    asyncio allocates 256 KiB for each connection and fills them with zeros, which is half a gigabyte for two thousand
    agents. Agents send short messages, and longer ones are read in several steps.
    """
    if getattr(sslproto.SSLProtocol, "max_size", 0) > _TLS_BUFFER_BYTES:
        sslproto.SSLProtocol.max_size = _TLS_BUFFER_BYTES
