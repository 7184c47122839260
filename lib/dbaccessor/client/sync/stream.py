"""A socket wrapper for the program's own threads, whose errors cannot be confused with the program's exceptions.

A socket with a timeout raises TimeoutError, and so do many signal handlers. This one never blocks, and waits in `poll`.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import ssl
import time
from typing import cast

from dbaccessor.support import interruptions


class Disconnected(ConnectionError):
    """The peer has closed the connection, or has not responded in time."""


class Stream:
    """A socket whose operations have a timeout.

    For one thread at a time. The methods raise Disconnected. After any exception, close the stream.
    """

    def __init__(self, connected: socket.socket) -> None:
        connected.setblocking(False)
        self._socket = connected
        self._descriptor = connected.fileno()
        self._pid = os.getpid()
        # gevent replaces the SSLSocket class, so `isinstance` would depend on the order of imports.
        self._tls_socket = cast("ssl.SSLSocket", connected) if hasattr(connected, "pending") else None
        # The program may have restored the default action of SIGPIPE. TLS takes no flags.
        self._send_flags = socket.MSG_NOSIGNAL if self._tls_socket is None else 0

    def close(self) -> None:
        """Close the connection, even if a forked child has inherited the socket. In a child, close only its copy."""
        try:
            if self._pid == os.getpid():
                self._socket.shutdown(socket.SHUT_WR)
        except OSError as error:  # The connection has ended already.
            interruptions.reraise_if_from_signal(error)
        finally:
            self._socket.close()

    def send(self, data: bytes | memoryview, seconds: float) -> int:
        """Return how many bytes were sent, 0 if there was no room in time. TLS then needs the same bytes again."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                if sent := self._socket.send(data, self._send_flags):
                    return sent
            except OSError as error:
                _raise_unless_busy(error)
            if not self._wait_for(select.POLLOUT, deadline - time.monotonic()):
                return 0

    def send_at_once(self, data: bytes) -> None:
        """Send a short message, for which a healthy connection always has room."""
        if self.send(data, 0) != len(data):
            raise Disconnected("the peer is not reading from the connection")

    def receive(self, max_bytes: int, seconds: float) -> bytes:
        """Return the next bytes, or b"" if none arrive in time."""
        deadline = time.monotonic() + seconds
        while self._has_decrypted_bytes() or self._wait_for(select.POLLIN, deadline - time.monotonic()):
            try:
                data = self._socket.recv(max_bytes)
            except OSError as error:
                _raise_unless_busy(error)
                continue
            if not data:
                raise Disconnected("the node closed the connection")
            return data
        return b""

    def receive_exactly(self, size: int, seconds: float) -> bytes:
        data = b""
        while len(data) < size:
            if not (chunk := self.receive(size - len(data), seconds)):
                raise Disconnected("timed out waiting for a response")
            data += chunk
        return data

    def _has_decrypted_bytes(self) -> bool:
        """Return whether TLS has buffered decrypted bytes, which `poll` does not see."""
        return self._tls_socket is not None and self._tls_socket.pending() > 0

    def _wait_for(self, event: int, seconds: float) -> bool:
        poll = select.poll()
        poll.register(self._descriptor, event)
        return bool(poll.poll(max(0.0, seconds) * 1000))


def _raise_unless_busy(error: OSError) -> None:
    """Raise Disconnected, or re-raise the program's own exception, unless the call just needs to be retried."""
    interruptions.reraise_if_from_signal(error)
    if error.errno is None:  # It was not raised by a system call.
        raise error
    if error.errno != errno.EAGAIN and not isinstance(error, ssl.SSLWantReadError | ssl.SSLWantWriteError):
        raise Disconnected(str(error)) from error
