"""Copies bytes between a connection to another controller and a local socket: the inner loop of the proxy.

With asyncio's streams, each piece of data would need a task and two turns of the event loop, and each raft message
would need that four times. Here, the loop's callback itself copies the data. While one side accepts nothing, the other
side is not read, so at most 64 KiB are in memory for each direction.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import functools
import math
import select
import socket
import ssl
import termios
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass

from dbaccessor.dqlite.protocol.unanswered import Activity, PendingResponses
from dbaccessor.dqlite.workarounds import draining
from dbaccessor.network.tls_stream import NOT_NOW, Socket, Stream, forget_failure

_CHUNK = 64 * 1024
# One read under TLS returns at most one record. A chunk is larger, so no decrypted bytes stay behind after a read.
_RECORD = 16 * 1024
# After this many reads, the loop's other callbacks get their turn.
_BURST = 8

Listener = Callable[[memoryview], None]
# A Filter is given each piece of data that was read, and returns the bytes to forward.
Filter = Callable[[memoryview], memoryview]


@dataclass(eq=False)
class Pump:
    """Copies bytes both ways between a connection to another controller and a local socket, until one of them ends.

    - `node`: true if the local socket leads to a Dqlite node, and must be closed by `workarounds.draining`.
    - `stale_seconds`: if the local side accepts nothing for this long, and then accepts data again, the pump ends. The
      sender then opens a new connection, and repeats only what is still needed.
    - `owed` sees all bytes on a client's connection, and knows which requests are unanswered.
    - `passing` decides which of the local side's bytes the other controller gets. It is not for a client.
    - `arriving` does the same in the other direction.
    - `is_draining`: while it returns true, the answer to a client's BEGIN is held back until `resume`.
    """

    outer: Stream
    inner: socket.socket
    _: KW_ONLY
    node: bool
    stale_seconds: float = math.inf
    owed: PendingResponses | None = None
    passing: Filter | None = None
    arriving: Filter | None = None
    is_draining: Callable[[], bool] = lambda: False

    def __post_init__(self) -> None:
        self.inner.setblocking(False)
        self._loop = asyncio.get_running_loop()
        self._over: asyncio.Future[bool] = self._loop.create_future()
        buffer, stream, inner = memoryview(bytearray(_CHUNK)), self.outer.socket, self.inner
        asked, answers = (None, None) if self.owed is None else (self.owed.asked, self.owed.answered)
        loop, stale_seconds = self._loop, self.stale_seconds
        self._held_answer = b""
        passing = self.passing if self.owed is None else self._pass_answer
        self._ways = (
            _Direction(
                loop, stream, inner, buffer, lambda: self._end(inside=False), asked, stale_seconds, self.arriving
            ),
            _Direction(loop, inner, stream, buffer, lambda: self._end(inside=True), answers, passing=passing),
        )

    @property
    def activity(self) -> Activity:
        return Activity.IDLE if self.owed is None else self.owed.activity

    @property
    def is_held(self) -> bool:
        return bool(self._held_answer)

    def resume(self) -> None:
        """Send the client the answer to its BEGIN, if that is held back.

        A client that has asked for a grant would go on without another request, and so would not notice that the node
        no longer leads. Its connection ends instead, and it begins again.
        """
        if not self._held_answer or self.owed is None:
            return
        if self.owed.asks_for_grant:
            self._end(inside=False)
            return
        self.owed.restart_idle_clock()
        self._ways[1].send_held(memoryview(self._held_answer))
        self._held_answer = b""

    def _pass_answer(self, data: memoryview) -> memoryview:
        assert self.owed is not None
        if self._held_answer and self.owed.asks_for_grant:
            return data[:0]
        if self._held_answer:  # The client has gone on without waiting for it.
            data = memoryview(self._held_answer + data)
            self._held_answer = b""
        elif self.owed.has_just_begun and self.is_draining():
            self._held_answer = data.tobytes()
            return data[:0]
        return data

    @property
    def stuck_seconds(self) -> float:
        """Return for how long data has waited because the other controller accepts none. 0 if no data waits."""
        since = self._ways[1].blocked_since
        return 0.0 if since is None else self._loop.time() - since

    def is_backed_up(self) -> bool:
        """Return whether the other controller's data is waiting because the local side is not accepting it."""
        return self._ways[0].blocked_since is not None

    def is_taken(self) -> bool:
        """Return whether the local side has read all that has arrived. False if that is unknown."""
        way = self._ways[0]
        if way.pending or way.stopped or not _counts_unread() or _has_unread(self.inner):
            return False
        closed = select.poll()  # Closing discards what is unread. So look for that afterwards.
        closed.register(self.inner, select.POLLRDHUP)
        return not closed.poll(0)

    def idle_seconds(self) -> float:
        """Return how long a client has been silent with no request pending. 0 if the other side is not a client.

        Call this every few seconds: only this call resets the idle time while a client is still reading an answer.
        """
        if self.owed is None:
            return 0.0
        if self.stuck_seconds:
            self.owed.restart_idle_clock()
        return self.owed.idle_seconds

    async def run(self) -> None:
        """Copy until one side has ended. If this is cancelled, end both at once."""
        said_all = False
        try:
            for way in self._ways:
                way.start()
            said_all = await self._over
        finally:
            for way in self._ways:
                way.stop()
            if self.node:
                # Do not use `close`: if a client left during an answer, the node would never release the query's locks.
                draining.leave_socket(self.inner)
            else:
                self.inner.close()
            if not said_all:
                self.outer.close()
        if said_all:
            # The local side has closed the connection, and its last bytes must still reach the other controller.
            await self.outer.close_gracefully()

    def close(self) -> None:
        """Close both sockets. This is needed only if `run` was never started."""
        self.inner.close()
        self.outer.close()

    def _end(self, *, inside: bool) -> None:
        if not self._over.done():
            self._over.set_result(inside)


def _has_unread(stream: socket.socket) -> bool:
    return any(fcntl.ioctl(stream, termios.TIOCOUTQ, bytes(4)))


@functools.cache
def _counts_unread() -> bool:
    """Return whether `_has_unread` works. A sandbox's kernel may always report 0."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as opened:
        ours, _theirs = map(opened.enter_context, socket.socketpair())
        ours.send(b"?")
        return _has_unread(ours)
    return False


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
    passing: Filter | None = None
    pending: memoryview | bytes = b""
    stopped: bool = False
    # The loop time at which the sink stopped accepting data; None while it accepts everything.
    blocked_since: float | None = None

    def __post_init__(self) -> None:
        # `_move` stops after a read shorter than this: the source is probably drained. Any rest triggers another call.
        self.whole = _RECORD if isinstance(self.source, ssl.SSLSocket) else len(self.buffer)

    def start(self) -> None:
        self.loop.add_reader(self.source.fileno(), self._move)
        # Read once right away: the TLS layer may hold decrypted bytes, for which `add_reader` does not fire.
        self.loop.call_soon(self._move)

    def stop(self) -> None:
        self.stopped = True
        if self.source.fileno() >= 0:
            self.loop.remove_reader(self.source.fileno())
        if self.sink.fileno() >= 0:
            self.loop.remove_writer(self.sink.fileno())

    def send_held(self, data: memoryview) -> None:
        try:
            if not self.stopped:
                self._push(data)
        except OSError:
            self._fail()

    def _move(self) -> None:
        try:
            for _ in range(_BURST):
                if self.stopped or self.pending:
                    return
                count = self.source.recv_into(self.buffer)
                if not count:
                    self._end()
                    return
                data = self.buffer[:count]
                if self.listener is not None:
                    self.listener(data)
                self._push(data if self.passing is None else self.passing(data))
                if count < self.whole:
                    break
        except NOT_NOW:
            return
        except OSError:
            self._fail()

    def _push(self, data: memoryview) -> None:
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
        except OSError:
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
