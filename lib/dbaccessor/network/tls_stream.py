"""The proxy's non-blocking connections, with or without TLS. `member.proxy.pump` relays between two of them."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from typing import Any

_CHUNK_BYTES = 64 * 1024
# Before closing, read and discard pending data, up to these limits. If any is left, the kernel sends a reset, which
# could destroy the last message that we sent.
_LINGER_SECONDS = 1.0
_LINGER_BYTES = 1 << 20

Socket = socket.socket | ssl.SSLSocket
# A non-blocking socket raises these if it has nothing to read, or cannot write, at this moment.
NOT_NOW = (BlockingIOError, InterruptedError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

_DUMMY_CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)


def forget_failure() -> None:
    """Clear this thread's OpenSSL error queue. Call this after every TLS socket operation that raised OSError.

    With Python 3.13.5 and OpenSSL 3.5, an error on one connection stays in this queue. Later, when another connection
    on the same thread has nothing to read, Python raises the old error there, so a reset by one peer would close all
    connections. OpenSSL clears the queue at the start of every handshake, so this function starts a dummy one.
    """
    with contextlib.suppress(ssl.SSLWantReadError):
        _DUMMY_CONTEXT.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True).do_handshake()


async def accept(listener: socket.socket) -> tuple[socket.socket, tuple[Any, ...]]:
    """Return the next connection of a non-blocking listener, and the caller's address. Raises OSError.

    No connection is lost if this call is cancelled. The loop's own `sock_accept` accepts a connection one iteration
    before it returns. If it is cancelled in between, the connection stays open, and no code can close it.
    """
    while True:
        try:
            connection, address = listener.accept()
        except (BlockingIOError, InterruptedError):
            await until_ready(listener.fileno())
        else:
            connection.setblocking(False)
            return connection, address


class Stream:
    """A non-blocking socket on the running event loop. Its creator must close it, or pass it to a Pump."""

    def __init__(self, stream: socket.socket) -> None:
        stream.setblocking(False)
        self.socket: Socket = stream

    async def secure(self, context: ssl.SSLContext, *, server_side: bool) -> None:
        """Start TLS on this connection. Raises OSError (including ssl.SSLError) if the handshake fails."""
        wrapped = context.wrap_socket(self.socket, server_side=server_side, do_handshake_on_connect=False)
        self.socket = wrapped
        await self._call_when_ready(wrapped.do_handshake)

    async def read_exactly(self, count: int) -> bytes:
        """Return exactly `count` bytes. Raises OSError, or EOFError if the connection ends early."""
        parts = bytearray()
        while len(parts) < count:
            part = await self._call_when_ready(self.socket.recv, count - len(parts))
            if not part:
                raise asyncio.IncompleteReadError(bytes(parts), count)
            parts += part
        return bytes(parts)

    async def first_byte(self) -> bytes:
        """Return the first byte without consuming it, or b"" if the other side closes instead."""
        return await self._call_when_ready(self.socket.recv, 1, socket.MSG_PEEK)

    async def write(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            # If a write could not finish, OpenSSL requires the retry to pass the same bytes.
            sent = await self._call_when_ready(self.socket.send, view, writes=True)
            view = view[sent:]

    async def close_gracefully(self) -> None:
        """Discard unread data, then close the connection. See `_LINGER_SECONDS` for the reason."""
        if self.socket.fileno() < 0:
            return  # wrap_socket has closed the socket, because the other side was gone.
        try:
            async with asyncio.timeout(_LINGER_SECONDS):
                if isinstance(self.socket, ssl.SSLSocket):
                    try:
                        self.socket = self.socket.unwrap()
                    except (OSError, ValueError):
                        forget_failure()
                raw = socket.socket(fileno=self.socket.detach())
                self.socket = raw
                raw.setblocking(False)
                raw.shutdown(socket.SHUT_WR)
                remaining_bytes = _LINGER_BYTES
                while remaining_bytes > 0 and (part := await self._call_when_ready(raw.recv, _CHUNK_BYTES)):
                    remaining_bytes -= len(part)
        except (OSError, TimeoutError):
            pass
        finally:
            self.close()

    def close(self) -> None:
        self.socket.close()

    async def _call_when_ready[T](self, operation: Callable[..., T], *arguments: object, writes: bool = False) -> T:
        while True:
            try:
                return operation(*arguments)
            except ssl.SSLWantReadError:
                await until_ready(self.socket.fileno())
            except ssl.SSLWantWriteError:
                await until_ready(self.socket.fileno(), writable=True)
            except (BlockingIOError, InterruptedError):
                await until_ready(self.socket.fileno(), writable=writes)
            except OSError:
                forget_failure()
                raise


async def until_ready(fd: int, *, writable: bool = False) -> None:
    loop = asyncio.get_running_loop()
    add, remove = (loop.add_writer, loop.remove_writer) if writable else (loop.add_reader, loop.remove_reader)
    ready: asyncio.Future[None] = loop.create_future()
    add(fd, _resolve, ready)
    try:
        await ready
    finally:
        remove(fd)


def _resolve(ready: asyncio.Future[None]) -> None:
    if not ready.done():
        ready.set_result(None)
