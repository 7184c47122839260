"""One API websocket. The `websockets` library implements the protocol, and this module does the I/O."""

from __future__ import annotations

import asyncio
import http
import logging
from collections.abc import AsyncIterator

from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.server import ServerProtocol

_CHUNK = 256 << 10
_MAX_MESSAGE = 16 << 20

# The library logs every connection.
_QUIET = logging.getLogger("localjuju.websocket")
_QUIET.setLevel(logging.CRITICAL)


class WebSocket:
    """One websocket. `head` is the opening HTTP request, which the caller has already read."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, head: bytes) -> None:
        self._reader = reader
        self._writer = writer
        self._protocol = ServerProtocol(max_size=_MAX_MESSAGE, logger=_QUIET)
        self._protocol.receive_data(head)

    async def open(self) -> None:
        """Complete the handshake. If it is not a websocket request, send an error response and raise EOFError."""
        (request,) = self._protocol.events_received()
        response = self._protocol.accept(request)  # type: ignore[arg-type]  # The first event is always a request.
        self._protocol.send_response(response)
        await self._flush()
        if response.status_code != http.HTTPStatus.SWITCHING_PROTOCOLS:
            raise EOFError

    async def messages(self) -> AsyncIterator[bytes]:
        """Yield the client's messages until it closes the connection."""
        message = bytearray()
        while data := await self._reader.read(_CHUNK):
            self._protocol.receive_data(data)
            await self._flush()
            for event in self._protocol.events_received():
                if isinstance(event, Frame) and event.opcode in (Opcode.TEXT, Opcode.BINARY, Opcode.CONT):
                    message += event.data
                    if event.fin:
                        yield bytes(message)
                        message.clear()
            if self._protocol.close_expected():
                return

    async def send(self, message: bytes) -> None:
        """Send one text message. If the client has closed the connection, do nothing."""
        if self._protocol.state is State.OPEN:
            self._protocol.send_text(message)
            await self._flush()

    async def _flush(self) -> None:
        for data in self._protocol.data_to_send():
            if data:
                self._writer.write(data)
        await self._writer.drain()
