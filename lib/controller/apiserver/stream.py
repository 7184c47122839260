"""One websocket of the API server, with limits on the memory and time that a client can use.

The `websockets` library implements the protocol (sans-I/O). This module adds the limits:

- If a client does not read its messages for several seconds, the connection is aborted.
- A silent client is sent a ping. If it does not respond, the connection is aborted.
- Before the login, a client can send only a limited number of bytes.
- Messages are never compressed, so none is larger in memory than on the wire.
"""

from __future__ import annotations

import asyncio
import contextlib
import http
import logging
import time
from collections.abc import Iterable

from websockets.frames import CloseCode, Frame, Opcode
from websockets.http11 import Request, Response
from websockets.protocol import State
from websockets.server import ServerProtocol

from controller.api.messages import MAX_BYTES
from dbaccessor.support import transports

_READ_BYTES = 64 * 1024
_WRITE_BUFFER_BYTES = 64 * 1024
_CLOSE_SECONDS = 2.0

# The websockets library logs every connection. Keep only its warnings: `controller.apiserver.session` logs the rest.
_WEBSOCKETS_LOG = logging.getLogger("controller.api.websocket")
_WEBSOCKETS_LOG.setLevel(logging.WARNING)


class Closed(Exception):
    """The connection has ended. The message says why, if that is known."""


class Stream:
    """One connection. Many tasks may send, but only one may receive. `address` is the client's address.

    Until `trust` is called, the client can send at most `budget_bytes` in total. If the client is silent for
    `silence_seconds`, it gets a ping. If the client stays silent for the same time again, the connection is aborted.
    """

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        budget_bytes: int,
        write_seconds: float,
        silence_seconds: float,
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._protocol = ServerProtocol(max_size=MAX_BYTES, logger=_WEBSOCKETS_LOG)
        self._budget: int | None = budget_bytes
        self._write_seconds = write_seconds
        self._silence_seconds = silence_seconds
        self._pinged = False
        self.heard_at = time.monotonic()  # When the client last sent anything, even a ping.
        self._sending = asyncio.Lock()
        self._frames: list[Frame] = []
        self._message = bytearray()
        self._closed_reason: str | None = None
        writer.transport.set_write_buffer_limits(high=_WRITE_BUFFER_BYTES)
        peer = writer.get_extra_info("peername")
        # Keep the whole address, because it is recorded for an agent's machine. The limits use only the /64 network of
        # an IPv6 address (`controller.api.limits.source_of`).
        self.address = str(peer[0]) if peer else "?"

    def trust(self) -> None:
        """Lift the limit on how many bytes the client may send. Call this after a successful login."""
        self._budget = None

    async def request(self) -> Request:
        """Return the HTTP request that opens the connection. Raises Closed."""
        while True:
            await self._read()
            for event in self._protocol.events_received():
                assert isinstance(event, Request)
                return event

    async def accept(self, request: Request) -> bool:
        """Respond to a websocket handshake. Return whether the websocket is now open."""
        response = self._protocol.accept(request)
        self._protocol.send_response(response)
        await self._flush()
        return response.status_code == http.HTTPStatus.SWITCHING_PROTOCOLS

    async def respond(
        self, status: int, content_type: str, body: bytes, headers: Iterable[tuple[str, str]] = ()
    ) -> None:
        """Respond to a plain HTTP request, which is the last one accepted on this connection. Raises Closed."""
        response = self._protocol.reject(status, "")
        del response.headers["Content-Type"], response.headers["Content-Length"]
        response.headers["Content-Type"] = content_type
        response.headers["Content-Length"] = str(len(body))
        for name, value in headers:
            response.headers[name] = value
        self._protocol.send_response(Response(response.status_code, response.reason_phrase, response.headers, body))
        await self._flush()

    async def receive(self) -> bytes:
        """Return the next message. Raises Closed."""
        while True:
            while self._frames:
                frame = self._frames.pop(0)
                if frame.opcode in (Opcode.TEXT, Opcode.BINARY, Opcode.CONT):
                    self._message += frame.data
                    if frame.fin:
                        message, self._message = bytes(self._message), bytearray()
                        return message
            await self._read()
            self._frames = [event for event in self._protocol.events_received() if isinstance(event, Frame)]

    async def send(self, message: bytes) -> None:
        """Send one text message. If the client does not accept it in time, abort the connection. Raises Closed."""
        async with self._sending:
            if self._closed_reason is not None or self._protocol.state is not State.OPEN:
                raise Closed(self._closed_reason or "the peer closed the connection")
            self._protocol.send_text(message)
            await self._flush()

    async def close(self, code: int = CloseCode.NORMAL_CLOSURE, reason: str = "") -> None:
        """Send the client the reason and close the connection. Abort it if the client does not respond in time."""
        with contextlib.suppress(Closed, TimeoutError, OSError):
            async with asyncio.timeout(_CLOSE_SECONDS):
                if self._protocol.state is State.OPEN and self._closed_reason is None:
                    # Truncate the reason, because a close frame has room for only 123 bytes of it.
                    self._protocol.send_close(code, reason.encode()[:120].decode(errors="ignore"))
                await self._flush()
                # Read and drop what the client still sends, until it closes too. Closing with unread bytes would reset
                # the connection, and the client would not see the reason.
                while (
                    self._closed_reason is None
                    and self._protocol.state is State.CLOSING
                    and not self._protocol.close_rcvd
                ):
                    data = await self._reader.read(_READ_BYTES)
                    if not data:
                        break
                    self._protocol.receive_data(data)
                    self._protocol.events_received()
        self._closed_reason = self._closed_reason or "it was closed"
        self._writer.close()
        try:
            async with asyncio.timeout(_CLOSE_SECONDS):
                await self._writer.wait_closed()
        except (TimeoutError, OSError):
            transports.abort(self._writer.transport)

    def cut(self, reason: str) -> Closed:
        """Abort the connection, and return the error to raise. If it is already closed, keep the original reason."""
        self._closed_reason = self._closed_reason or reason
        transports.abort(self._writer.transport)
        return Closed(self._closed_reason)

    async def _read(self) -> None:
        """Read once, pass the data to the protocol, and send its automatic replies, such as pongs. Raises Closed."""
        if self._closed_reason is not None:
            raise Closed(self._closed_reason)
        if self._protocol.close_expected():
            await self._flush()
            raise Closed(self._describe_close())
        data = await self._read_or_ping()
        if self._budget is not None:
            self._budget -= len(data)
            if self._budget < 0:
                self._protocol.fail(CloseCode.MESSAGE_TOO_BIG, "too much data before login")
                await self._flush()
                raise Closed("it sent too much data before logging in")
        if data:
            self._pinged = False
            self.heard_at = time.monotonic()
            self._protocol.receive_data(data)
        else:
            self._protocol.receive_eof()
        await self._flush()
        if not data or self._protocol.state is State.CLOSED:
            raise Closed(self._describe_close())

    async def _read_or_ping(self) -> bytes:
        while True:
            try:
                async with asyncio.timeout(self._silence_seconds):
                    return await self._reader.read(_READ_BYTES)
            except TimeoutError:
                if self._pinged or self._protocol.state is not State.OPEN:
                    reason = f"it was silent for {self._silence_seconds:g} s and did not respond to a ping"
                    raise self.cut(reason) from None
                self._pinged = True
                self._protocol.send_ping(b"")
                await self._flush()
            except OSError as error:
                raise self.cut(f"the connection was lost: {error}") from error

    async def _flush(self) -> None:
        for data in self._protocol.data_to_send():
            if data:  # Skip empty data: it asks for a half-close of the connection, which TLS cannot do.
                self._writer.write(data)
        try:
            if not self._writer.is_closing() and not self._writer.transport.get_write_buffer_size():
                await self._writer.drain()  # This never blocks, and a timeout would cost as much as the write.
                return
            async with asyncio.timeout(self._write_seconds):
                await self._writer.drain()
        except TimeoutError:
            raise self.cut(f"it did not read its messages for {self._write_seconds:g} s") from None
        except OSError as error:
            raise self.cut(f"the connection was lost: {error}") from error

    def _describe_close(self) -> str:
        if self._closed_reason is not None:
            return self._closed_reason
        sent = self._protocol.close_sent
        received = self._protocol.close_rcvd
        if self._protocol.close_rcvd_then_sent or sent is None:
            return f"it closed the connection ({received})" if received is not None else "it closed the connection"
        return f"this controller closed the connection ({sent})"
