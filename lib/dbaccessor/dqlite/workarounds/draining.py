"""Safely closes a connection in the middle of a response, by reading and discarding the rest of the response.

A node sends responses larger than 4 KiB in parts, and only notices a closed connection between requests. The query
would hold its read lock forever, and the node would abort in `db__close` when it stops. The client therefore shuts down
its sending half, reads until the node closes the connection, and only then closes its own end. The proxy does the same
for remote clients.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_connection.py
Remove when: the library ends a query whose connection closes between two parts of the result
"""

from __future__ import annotations

import asyncio
import os
import socket

from dbaccessor.support import transports

_CHUNK = 64 * 1024
# After this time, or this much data, close the connection in any case: the query may never end.
_MAX_SECONDS = 300.0
_MAX_BYTES = 1 << 30


def leave(writer: asyncio.StreamWriter) -> None:
    """Take over the writer's socket, then drain and close it in the background.

    Returns immediately and never raises.
    """
    transport = writer.transport
    if transport.is_closing():
        return
    # Duplicate the descriptor, so that the connection stays open when the transport is aborted below.
    try:
        copy = socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
    except OSError:
        return  # No descriptor is free, so we cannot drain. If the connection goes through a proxy, the proxy does.
    finally:
        transports.abort(transport)
    leave_socket(copy)


def leave_socket(stream: socket.socket) -> None:
    """Take over a non-blocking socket. In the background, discard what it still receives, and then close it."""
    with stream:
        try:
            stream.shutdown(socket.SHUT_WR)
        except OSError:
            return  # The other side is gone already.
        fd = stream.detach()
    loop = asyncio.get_running_loop()
    bytes_left = _MAX_BYTES

    def discard() -> None:
        nonlocal bytes_left
        try:
            size = len(os.read(fd, _CHUNK))
        except BlockingIOError:
            return
        except OSError:
            size = 0
        bytes_left -= size
        if size == 0 or bytes_left < 0:
            close()

    def close() -> None:
        timer.cancel()
        loop.remove_reader(fd)
        os.close(fd)

    timer = loop.call_later(_MAX_SECONDS, close)
    loop.add_reader(fd, discard)
