"""Relays bytes between a connection to another controller and a local socket. This is the proxy's inner loop.

With asyncio streams, each chunk would need a task and two event loop iterations, four times over for each raft message.
Here the loop's callback copies the data directly. While one side is not accepting data, the other is not read, so at
most 64 KiB is buffered in each direction.
"""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass

from dbaccessor.dqlite.protocol.unanswered import Activity, PendingResponses
from dbaccessor.network.tls_stream import NOT_NOW, Socket, Stream, forget_failure
from dbaccessor.support import transports

_CHUNK_BYTES = 64 * 1024
# A TLS read returns at most one record. A chunk is larger, so a read leaves no decrypted bytes behind.
_TLS_RECORD_BYTES = 16 * 1024
# Yield to the loop's other callbacks after this many reads.
_MAX_READS = 8
# After a MemoryError, bytes that were already read may be lost, so the stream must not continue.
_FAILURES = (OSError, MemoryError)

type Listener = Callable[[memoryview], None]
# A Filter is called with each chunk that was read, and returns the bytes to forward.
type Filter = Callable[[memoryview], memoryview]


@dataclass(eq=False)
class Pump:
    """Relays bytes both ways between a remote connection (`outer`) and a local socket (`inner`), until one closes.

    - `node`: true if the local socket leads to a Dqlite node, and must be closed by `workarounds.draining`.
    - `stale_seconds`: if the local side accepts nothing for this long, and then accepts data again, the pump ends. The
      sender then opens a new connection, and resends only what is still needed.
    - `pending_responses` sees all bytes on a client's connection, and knows which requests are unanswered.
    - `filter_outgoing` filters the bytes from the local side to the other controller. It is not used for a client.
    - `filter_incoming` filters the bytes in the other direction.
    - `is_draining`: while it returns true, the response to a client's BEGIN is held back until `resume`.
    """

    outer: Stream
    inner: socket.socket
    _: KW_ONLY
    node: bool
    stale_seconds: float = math.inf
    pending_responses: PendingResponses | None = None
    filter_outgoing: Filter | None = None
    filter_incoming: Filter | None = None
    is_draining: Callable[[], bool] = lambda: False

    def __post_init__(self) -> None:
        self.inner.setblocking(False)
        self.inner_name: object = self.inner.getsockname()
        self._loop = asyncio.get_running_loop()
        self._finished: asyncio.Future[bool] = self._loop.create_future()
        buffer, stream, inner = memoryview(bytearray(_CHUNK_BYTES)), self.outer.socket, self.inner
        on_request, on_response = (
            (None, None)
            if self.pending_responses is None
            else (self.pending_responses.asked, self.pending_responses.answered)
        )
        loop, stale_seconds = self._loop, self.stale_seconds
        self._held_response = b""
        filter_outgoing = self.filter_outgoing if self.pending_responses is None else self._filter_response
        self._ways = (
            _Direction(
                loop,
                stream,
                inner,
                buffer,
                lambda: self._end(inside=False),
                on_request,
                stale_seconds,
                self.filter_incoming,
            ),
            _Direction(
                loop,
                inner,
                stream,
                buffer,
                lambda: self._end(inside=True),
                on_response,
                filter_outgoing=filter_outgoing,
            ),
        )

    @property
    def activity(self) -> Activity:
        return Activity.IDLE if self.pending_responses is None else self.pending_responses.activity

    @property
    def is_held(self) -> bool:
        return bool(self._held_response)

    def resume(self) -> None:
        """Send the client the response to its BEGIN, if it was held back.

        A client that has already sent its next request would continue with the response, and not notice that the node
        is no longer the leader. Its connection is closed instead, and it starts again.
        """
        if not self._held_response or self.pending_responses is None:
            return
        if self.pending_responses.has_sent_ahead:
            self._end(inside=False)
            return
        self.pending_responses.restart_idle_clock()
        self._ways[1].send_held(memoryview(self._held_response))
        self._held_response = b""

    def _filter_response(self, data: memoryview) -> memoryview:
        assert self.pending_responses is not None
        if self._held_response and self.pending_responses.has_sent_ahead:
            return data[:0]
        if self._held_response:  # The client has continued without waiting for it.
            data = memoryview(self._held_response + data)
            self._held_response = b""
        elif self.pending_responses.has_just_begun and self.is_draining():
            self._held_response = data.tobytes()
            return data[:0]
        return data

    @property
    def stuck_seconds(self) -> float:
        """Return how long data has been waiting for the other controller to accept it, or 0 if none is waiting."""
        since = self._ways[1].blocked_since
        return 0.0 if since is None else self._loop.time() - since

    def is_backed_up(self) -> bool:
        """Return whether the other controller's data is waiting because the local side is not accepting it."""
        return self._ways[0].blocked_since is not None

    def idle_seconds(self) -> float:
        """Return how long a client has been silent with no request pending, or 0 if the other side is not a client.

        Call this every few seconds: only this call resets the idle time while a client is still reading a response.
        """
        if self.pending_responses is None:
            return 0.0
        if self.stuck_seconds:
            self.pending_responses.restart_idle_clock()
        return self.pending_responses.idle_seconds

    async def run(self) -> None:
        """Relay until one side closes. If cancelled, close both immediately."""
        closed_locally = False
        try:
            for direction in self._ways:
                direction.start()
            closed_locally = await self._finished
        finally:
            for direction in self._ways:
                direction.stop()
            if self.node:
                transports.shut_down(self.inner.fileno())  # A forked child's copy must not keep the node's locks.
            self.inner.close()
            if not closed_locally:
                self.outer.close()
        if closed_locally:
            # The local side has closed the connection, and its last bytes must still reach the other controller.
            await self.outer.close_gracefully()

    def close(self) -> None:
        """Close both sockets. This is needed only if `run` was never started."""
        self.inner.close()
        self.outer.close()

    def _end(self, *, inside: bool) -> None:
        if not self._finished.done():
            self._finished.set_result(inside)


@dataclass(eq=False)
class _Direction:
    """One direction: copies from `source` to `sink`. While the sink accepts nothing, the source is not read.

    Every raft message passes here, so speed matters: a message costs only one read and one write. Both directions share
    `buffer`.
    """

    loop: asyncio.AbstractEventLoop
    source: Socket
    sink: Socket
    buffer: memoryview
    ended: Callable[[], None]
    listener: Listener | None = None
    stale_seconds: float = math.inf
    filter_outgoing: Filter | None = None
    pending: memoryview | bytes = b""
    stopped: bool = False
    # The loop time at which the sink stopped accepting data; None while it accepts everything.
    blocked_since: float | None = None

    def __post_init__(self) -> None:
        # `_copy` stops after a read shorter than this, as the source is probably drained. More data triggers a new
        # call.
        self.whole = _TLS_RECORD_BYTES if isinstance(self.source, ssl.SSLSocket) else len(self.buffer)

    def start(self) -> None:
        self.loop.add_reader(self.source.fileno(), self._copy)
        # Read once right away: the TLS layer may hold decrypted bytes, for which `add_reader` does not fire.
        self.loop.call_soon(self._copy)

    def stop(self) -> None:
        self.stopped = True
        if self.source.fileno() >= 0:
            self.loop.remove_reader(self.source.fileno())
        if self.sink.fileno() >= 0:
            self.loop.remove_writer(self.sink.fileno())

    def send_held(self, data: memoryview) -> None:
        try:
            if not self.stopped:
                self._write(data)
        except _FAILURES:
            self._fail()

    def _copy(self) -> None:
        try:
            for _ in range(_MAX_READS):
                if self.stopped or self.pending:
                    return
                count = self.source.recv_into(self.buffer)
                if not count:
                    self._end()
                    return
                data = self.buffer[:count]
                if self.listener is not None:
                    self.listener(data)
                self._write(data if self.filter_outgoing is None else self.filter_outgoing(data))
                if count < self.whole:
                    break
        except NOT_NOW:
            return
        except _FAILURES:
            self._fail()

    def _write(self, data: memoryview) -> None:
        """Write `data` to the sink. Keep what the sink does not accept, and read nothing more until it is written."""
        try:
            while data:
                data = data[self.sink.send(data) :]
        except NOT_NOW:
            self.pending = memoryview(bytes(data))
            self.blocked_since = self.loop.time()
            self.loop.remove_reader(self.source.fileno())
            self.loop.add_writer(self.sink.fileno(), self._flush)

    def _flush(self) -> None:
        if self.blocked_since is not None and self.loop.time() - self.blocked_since > self.stale_seconds:
            self._end()
            return
        try:
            while self.pending:
                self.pending = self.pending[self.sink.send(self.pending) :]
                self.blocked_since = self.loop.time()
        except NOT_NOW:
            return
        except _FAILURES:
            self._fail()
            return
        self.blocked_since = None
        self.loop.remove_writer(self.sink.fileno())
        self.start()

    def _fail(self) -> None:
        forget_failure()
        self._end()

    def _end(self) -> None:
        self.stop()
        self.ended()
