"""The asyncio driver for `dbaccessor.dqlite.protocol.base_connection`: a connection to one node."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import cast

from dbaccessor import errors
from dbaccessor.dqlite.protocol import batch, results, wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Query
from dbaccessor.dqlite.protocol.wire import Member, Role, Value
from dbaccessor.support import transports

__all__ = ["SLOW_SECONDS", "Connection", "Member", "Query", "Role", "Value"]

# A response usually takes a millisecond. After this long, the leader may have changed, so `on_slow` is called.
SLOW_SECONDS = 0.3

# The size of the receive buffer. Most responses are far smaller, and a larger one takes several reads.
_BUFFER_BYTES = 16 * 1024
# The limit on unread bytes while no caller is waiting. Beyond it, `Inbox` stops reading to apply backpressure.
_UNREAD_BYTES = 256 * 1024


class Connection(BaseConnection):
    """One connection to a node. No other code may read from its streams.

    - `deadline_seconds` applies to every request that has no deadline of its own.
    - `on_slow` is called when a response takes longer than SLOW_SECONDS.
    """

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        deadline_seconds: float,
        name: str = "",
        caller_identity: object = None,
    ) -> None:
        super().__init__(name, caller_identity)
        self.on_slow: Callable[[], None] = lambda: None
        self._deadline_seconds = deadline_seconds
        self._writer = writer
        self._socket = writer.get_extra_info("socket")
        self._pid = os.getpid()
        self._inbox = Inbox(reader, cast(asyncio.Transport, writer.transport))
        self._loop = asyncio.get_running_loop()
        self._reservation = asyncio.Semaphore(1)  # Not a Lock: this `locked()` also stays true while tasks are queued.
        self._seconds = deadline_seconds
        self._timers: tuple[asyncio.TimerHandle, ...] = ()
        # HELLO has no response, so only the first request will show whether a node is at the other end.
        writer.write(wire.HELLO)

    async def __aenter__(self) -> Connection:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    @property
    def waiting(self) -> bool:
        """Return whether a request is still waiting for its response."""
        return self._reservation.locked() and self.usable

    def check_result_size(self) -> None:
        if self._inbox.received > results.MAX_RESULT_BYTES:
            raise errors.Refused(
                f"the result is larger than {results.MAX_RESULT_BYTES} bytes; select less data, or stream it"
            )

    def descriptor(self) -> int:
        """Return the file descriptor of the socket, -1 if it is closed. Any thread may call this."""
        return int(self._writer.get_extra_info("socket").fileno())

    def close(self) -> None:
        """Close the connection without waiting. The node rolls an open transaction back."""
        if not self.usable:
            return
        self.usable = False
        if self._socket is not None and self._pid == os.getpid():
            transports.shut_down(self._socket.fileno())  # A forked child's copy must not keep the write lock.
        # Abort, because the transport's close() waits until all bytes are sent: forever, if the node is frozen.
        transports.abort(self._writer.transport)

    async def reserve(self, changes: bool, deadline_seconds: float | None) -> None:
        seconds = self._deadline_seconds if deadline_seconds is None else deadline_seconds
        deadline = self._loop.time() + seconds
        try:
            # If the deadline passes during this wait, nothing was sent, and the connection stays usable.
            async with asyncio.timeout_at(deadline) if self._reservation.locked() else contextlib.nullcontext():
                await self._reservation.acquire()
        except TimeoutError as error:
            raise errors.NotReady(f"the connection was busy for {seconds:g} s") from error
        if self._inbox.ended is not None:
            self.close()
        self._seconds = seconds
        # This runs for every request, so use plain timers: they cost a third of what asyncio.timeout costs.
        self._timers = self._loop.call_later(SLOW_SECONDS, self.on_slow), self._loop.call_at(deadline, self._time_out)

    def now(self) -> float:
        return self._loop.time()

    def release(self) -> None:
        for timer in self._timers:
            timer.cancel()
        self._reservation.release()

    def explain(self, error: Exception) -> str:
        return f"no response within {self._seconds:g} s" if self.has_timed_out else super().explain(error)

    def _time_out(self) -> None:
        self.has_timed_out = True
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

    async def group(
        self, write: str, ask: str, argument: str, *, mark_sql: str = "", deadline_seconds: float | None = None
    ) -> tuple[results.Result, results.Rows]:
        """Commit `write` and the query `ask` in one transaction. Return the results of both. See `batch.commit`."""
        return await batch.commit(self, write, ask, argument, deadline_seconds, mark_sql)


class Inbox(asyncio.BufferedProtocol):
    """Receives and decodes a node's responses, and stores them until the caller reads them.

    It replaces asyncio's StreamReader, which copies each response twice and needs a second iteration of the event loop.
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
            self.ended = reader.exception() or EOFError("the node closed the connection")

    async def news(self) -> None:
        """Resume reading if it was paused. Then wait until bytes arrive, the connection closes, or `wake` is called."""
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
            self.ended = error or EOFError("the node closed the connection")
            self.wake()
