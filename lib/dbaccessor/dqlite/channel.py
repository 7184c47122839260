"""Sends one request at a time to one node over asyncio streams, with a deadline for each response.

A passed deadline, a lost connection, an invalid response or a cancelled caller leaves the connection in an unknown
state. The channel then closes for good. The caller gets NotReady if the request could not have changed anything, and
Indefinite if it could. `dbaccessor.dqlite.connection` defines the requests.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import TypeVar, cast

from dbaccessor import errors, transports
from dbaccessor.dqlite import wire
from dbaccessor.dqlite.workarounds import draining

# A response usually takes a millisecond. After this long, the leader may have changed, so `on_slow` is called.
SLOW_SECONDS = 0.3

# The size of the receive buffer. Most responses are far smaller, and a larger one takes several reads.
_BUFFER_BYTES = 16 * 1024
# How many bytes may be unread while no caller waits. Beyond that, `Inbox` stops reading, and the node has to wait.
_UNREAD_BYTES = 256 * 1024

# libdqlite's error for a write with RETURNING that was sent as EXEC_SQL. After this error the connection still holds
# the write lock, so `expect` closes it.
_ROWS_YIELDED = "rows yielded"

_R = TypeVar("_R", bound=wire.Response)


class Channel:
    """One connection to a node. No other code may read from its streams. Once `usable` is False, it stays False.

    Call `send`, `receive` and `expect` inside a `conversation`.

    - `deadline_seconds` applies to every request that has no deadline of its own.
    - `on_slow` is called when a response takes longer than SLOW_SECONDS.
    - `querying` is True while the node may still have to send parts of a response.
    - `begins_apart` is True if the node needs BEGIN as a separate request (`dbaccessor.dqlite.batch`).
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, deadline_seconds: float) -> None:
        self.on_slow: Callable[[], None] = lambda: None
        self.querying = False
        self.begins_apart = False
        self._deadline_seconds = deadline_seconds
        self._writer = writer
        self._inbox = Inbox(reader, cast(asyncio.Transport, writer.transport))
        self._loop = asyncio.get_running_loop()
        self._closed = False
        self._turn = asyncio.Semaphore(1)  # Not a Lock: this `locked()` also stays true while tasks are queued.
        self._late = False  # Whether the deadline of the latest request has passed.

    @property
    def usable(self) -> bool:
        return not self._closed

    @property
    def waiting(self) -> bool:
        """Return whether a request still waits for its response."""
        return self._turn.locked() and not self._closed

    @property
    def received(self) -> int:
        return self._inbox.received

    def descriptor(self) -> int:
        """Return the file descriptor of the socket, -1 if it is closed. Any thread may call this."""
        return int(self._writer.get_extra_info("socket").fileno())

    def close(self) -> None:
        """Close the connection without waiting. The node rolls an open transaction back."""
        if self._closed:
            return
        self._closed = True
        if self.querying:
            draining.leave(self._writer)
        else:
            # Abort, because the transport's close() waits until all bytes are sent: for ever, if the node is frozen.
            transports.abort(self._writer.transport)

    async def ask(
        self, request: wire.Request, expected: type[_R], deadline_seconds: float | None, *, changes: bool = False
    ) -> _R:
        """Reserve the channel, send one request and return its response. Raises DbAccessorError."""
        data = encode(request)
        async with self.conversation(changes, deadline_seconds):
            self.send(data)
            return self.expect(await self.receive(), expected, changes=changes)

    @contextlib.asynccontextmanager
    async def conversation(self, changes: bool, deadline_seconds: float | None) -> AsyncIterator[None]:
        """Reserve the channel for one request and its whole response. Set `changes` if the request may change data."""
        seconds = self._deadline_seconds if deadline_seconds is None else deadline_seconds
        until = self._loop.time() + seconds
        try:
            # If the deadline passes during this wait, nothing was sent, and the connection stays usable.
            async with asyncio.timeout_at(until) if self._turn.locked() else contextlib.nullcontext():
                await self._turn.acquire()
        except TimeoutError as error:
            raise errors.NotReady(f"the connection was busy for {seconds:g} s") from error
        # This runs for every request, so use plain timers: they cost a third of what asyncio.timeout costs.
        slow, limit = self._loop.call_later(SLOW_SECONDS, self.on_slow), self._loop.call_at(until, self._end_late)
        try:
            if self._inbox.ended is not None:
                self.close()
            if self._closed:
                raise errors.NotReady("the connection is closed")
            yield
        except errors.DbAccessorError:
            if self.querying:
                self.close()  # The caller stops reading, but the rest of the response is still to come.
            raise
        except (OSError, EOFError, wire.ProtocolError) as error:
            self.close()
            if isinstance(error, wire.TooLarge) and not changes:
                raise errors.Refused(str(error)) from error
            ended = f"no answer within {seconds:g} s" if self._late else str(error) or type(error).__name__
            raise (errors.Indefinite if changes else errors.NotReady)(ended) from error
        except BaseException:
            self.close()
            raise
        finally:
            slow.cancel()
            limit.cancel()
            self._turn.release()

    def _end_late(self) -> None:
        self._late = True
        self.close()

    def send(self, data: bytes) -> None:
        self._inbox.received = 0
        self._writer.write(data)

    async def receive(self) -> wire.Response:
        """Return the next response. Raises EOFError, OSError and ProtocolError."""
        while (response := self._inbox.decoder.next()) is None:
            if self._inbox.ended is not None:
                raise self._inbox.ended
            await self._inbox.news()
        return response

    def expect(self, response: wire.Response, expected: type[_R], *, changes: bool) -> _R:
        """Return the response if it is of the `expected` type. Otherwise raises the node's error, or ProtocolError.

        Closes the channel if the error leaves the connection in an unknown state.
        """
        if isinstance(response, expected):
            return response
        if not isinstance(response, wire.Failure):
            raise wire.ProtocolError(f"{type(response).__name__} came instead of {expected.__name__}")
        error = errors.from_failure(response.code, response.message, changes=changes)
        if errors.spoils_connection(response.code) or _ROWS_YIELDED in response.message:
            self.close()
        raise error


class Inbox(asyncio.BufferedProtocol):
    """Receives and decodes a node's responses, and stores them until the caller reads them.

    It replaces asyncio's StreamReader, which copies each response twice and needs a second turn of the event loop.
    `received` counts the bytes since the caller last set it to 0.
    """

    def __init__(self, reader: asyncio.StreamReader, transport: asyncio.Transport) -> None:
        self.decoder = wire.Decoder()
        self.ended: Exception | None = None
        self.received = 0
        self._waiter: asyncio.Future[None] | None = None
        self._transport = transport
        self._paused = False
        self._bytes = bytearray(_BUFFER_BYTES)
        self._view = memoryview(self._bytes)
        transport.set_protocol(self)
        if reader.at_eof() or transport.is_closing():
            self.ended = reader.exception() or EOFError("the node ended the connection")

    async def news(self) -> None:
        """Resume reading if it was paused. Then wait until bytes arrive, the connection ends, or `wake` is called."""
        if self._paused:
            self._paused = False
            self._transport.resume_reading()
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None

    def wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    # asyncio calls the following methods.

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._view

    def buffer_updated(self, nbytes: int) -> None:
        self.received += nbytes
        self.decoder.feed(self._view[:nbytes])
        if self._waiter is not None:
            self.wake()
        elif self.decoder.pending > _UNREAD_BYTES and not self._paused:
            self._paused = True
            self._transport.pause_reading()

    def eof_received(self) -> bool:
        self._end(None)
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self._end(exc)

    def _end(self, error: Exception | None) -> None:
        if self.ended is None:
            self.ended = error or EOFError("the node ended the connection")
            self.wake()


def encode(request: wire.Request) -> bytes:
    """Return the bytes of a request. Raises Refused if the protocol cannot carry it."""
    try:
        return wire.encode(request)
    except wire.ProtocolError as error:
        raise errors.Refused(str(error)) from error
