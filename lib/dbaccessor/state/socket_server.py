"""The member's side of the sockets in its state directory. `socket_codec` describes what they carry."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final

from dbaccessor.state import socket_codec, unix_sockets

# A caller may be frozen, for example in a debugger. These two limits prevent it from blocking the member.
_FIRST_LINE_SECONDS: Final = 5.0
_MAX_UNREAD_BYTES: Final = 1 << 20


class Caller:
    """One connection from a program or a command."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read_line(self) -> bytes:
        """Return the next line, or b"" at the end. Raises OSError, and ValueError for a line that is too long."""
        return await self._reader.readline()

    async def read_first_line(self) -> bytes:
        """Like `read_line`, but raise TimeoutError if the caller sends nothing."""
        return await asyncio.wait_for(self.read_line(), _FIRST_LINE_SECONDS)

    def send_line(self, message: object) -> bool:
        """Send a message without waiting. Return False if the caller has disconnected or has too much unread data."""
        if self._writer.is_closing() or self._writer.transport.get_write_buffer_size() > _MAX_UNREAD_BYTES:
            return False
        self._writer.write(socket_codec.encode_line(message))
        return True

    def reply(self, message: object) -> None:
        """Send the only message of this connection, and close it."""
        self._writer.write(socket_codec.encode_reply(message))
        self.close()

    def close(self) -> None:
        self._writer.close()


type Handler = Callable[[Caller], Awaitable[None]]


async def start(listener: socket.socket, handle: Handler) -> asyncio.Server:
    """Run `handle` for each caller until the server is closed. The handler decides when to close its connection."""

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Some asyncio versions log an error if a handler is cancelled when the loop shuts down.
        with contextlib.suppress(asyncio.CancelledError):
            await handle(Caller(reader, writer))

    return await asyncio.start_unix_server(accept, sock=listener)


@contextlib.asynccontextmanager
async def serving(state_dir: Path, name: str, handle: Handler) -> AsyncIterator[None]:
    """Serve the socket `name` while the block runs, and close each connection when its handler ends.

    This process must own the state directory. Raises OSError.
    """

    async def handle_and_close(caller: Caller) -> None:
        with contextlib.closing(caller):
            await handle(caller)

    with (
        unix_sockets.listening(state_dir, name) as listener,
        contextlib.closing(await start(listener, handle_and_close)),
    ):
        yield
