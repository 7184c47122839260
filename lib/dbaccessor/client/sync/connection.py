"""The blocking driver for `dbaccessor.dqlite.protocol.base_connection`. `run_blocking` runs a request."""

from __future__ import annotations

import math
import socket
import struct
import threading
import time
from collections.abc import Callable
from typing import IO

from dbaccessor.client.aio import pool
from dbaccessor.client.core.blocking import run_blocking as run_blocking
from dbaccessor.client.sync.stream import Disconnected, Stream
from dbaccessor.dqlite.protocol import calls, wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.connection import SLOW_SECONDS
from dbaccessor.dqlite.protocol.large_result import Collector
from dbaccessor.dqlite.protocol.results import Rows, Sink
from dbaccessor.sql import values

_CHUNK_BYTES = 64 * 1024
_DEFAULT_SECONDS = 10.0
# The type codes of the Dump request and its response.
_DUMP = 15
_FILES = 9


def _heartbeat(idle_limit_seconds: float) -> bytes:
    """Encode a heartbeat. It carries the idle limit, which the leader must enforce while the program holds the GIL."""
    seconds = math.ceil(min(wire.BUSY_LIMIT - 1, idle_limit_seconds))
    return wire.encode(calls.LEADER._replace(header_flag=wire.BUSY_LIMIT | seconds))


class SyncConnection(BaseConnection):
    """A connection to the leader over a blocking socket.

    One thread at a time sends requests. Another one may call `beat`.

    `find_leader` is called while a response is slow, and returns the current leader's name, or "" if there is none. As
    in sqlite3, a result may be of any size.
    """

    failures = (Disconnected, wire.ProtocolError)

    def __init__(
        self, stream: socket.socket, name: str, caller_identity: object, find_leader: Callable[[], str]
    ) -> None:
        super().__init__(name, caller_identity)
        self.used_at = time.monotonic()
        self.has_failed = False  # Whether the node has closed the connection or stopped responding.
        self.is_silent = False  # Whether the answer to a heartbeat is overdue.
        self.is_reserved = False  # It stays set if an exception cuts a request short.
        self.announced_limit_seconds: float | None = None  # The limit in the latest heartbeat.
        self.clock_skew_microseconds = 0  # How far our wall clock is known to be ahead of the node's.
        self.clock_compared_at: int | None = None  # When that was last measured without a wait for the write lock.
        self.on_lost: Callable[[], None] | None = None  # The heartbeat thread calls this if the transaction is lost.
        self._stream = Stream(stream)
        self._find_leader = find_leader
        self._decoder = wire.Decoder()
        self._heartbeat_lock = threading.RLock()
        self._unsent = wire.HELLO
        self._unread_beats = 0
        self._unanswered_since = math.inf
        self._deadline = 0.0
        self._received_bytes = 0  # Since the last request.

    def close(self) -> None:
        """Close the connection. The node rolls an open transaction back."""
        self.usable = False
        with self._heartbeat_lock:
            self._stream.close()

    def beat(self, idle_limit_seconds: float, *, is_last: bool = False) -> None:
        """Send the leader a heartbeat, unless a request is pending. Never waits for the response.

        If the connection has been unused for longer than the limit, close it instead. After the last heartbeat, the
        leader no longer interprets silence as a busy program.
        """
        with self._heartbeat_lock:
            if self.is_reserved or self.sent_ahead or not self.usable:
                return
            if time.monotonic() - self.used_at > idle_limit_seconds:
                self.close()
                return
            self.is_reserved = True  # Under gevent, a signal handler can raise here too.
            try:
                self._read_available()
                self._stream.send_at_once(_heartbeat(0 if is_last else idle_limit_seconds))
                self._unread_beats += 1
                self._unanswered_since = min(self._unanswered_since, time.monotonic())
                self.is_silent = time.monotonic() - self._unanswered_since > SLOW_SECONDS
                self.announced_limit_seconds = idle_limit_seconds
            except Disconnected:
                self.has_failed = True
                self.close()
            self.is_reserved = False

    async def reserve(self, changes: bool, deadline_seconds: float | None) -> None:
        with self._heartbeat_lock:
            if self.is_reserved:  # The answer to an earlier request may still arrive.
                self.close()
            self.is_reserved = True
        if changes and self.usable:
            # Detect a closed connection before sending, because afterwards the outcome would be unknown.
            try:
                self._read_available()
            except Disconnected:
                self.has_failed = True
                self.close()
        self._deadline = time.monotonic() + (_DEFAULT_SECONDS if deadline_seconds is None else deadline_seconds)

    def now(self) -> float:
        return time.monotonic()

    def release(self) -> None:
        self.used_at = time.monotonic()
        self._unanswered_since = math.inf
        self.is_silent = False
        self.is_reserved = False

    def explain(self, error: Exception) -> str:
        self.has_failed = True
        return f"{self.name}: {error}"

    def is_statement_too_slow(self) -> bool:
        return self.led_at > self.asked_at

    def send(self, data: bytes) -> None:
        remaining = memoryview(self._unsent + data)
        self._unsent = b""
        self._received_bytes = 0
        while remaining:
            sent_bytes = self._stream.send(remaining[:_CHUNK_BYTES], SLOW_SECONDS)
            remaining = remaining[sent_bytes:]
            if not sent_bytes:
                self._check_slow()

    async def receive(self) -> wire.Response:
        if self.querying:
            self._check_deadline()
        while True:
            if (response := self._decoder.next()) is None:
                if data := self._stream.receive(_CHUNK_BYTES, SLOW_SECONDS):
                    self._received_bytes += len(data)
                    self._decoder.feed(data)
                else:
                    self._check_slow()
            elif self._unread_beats:
                self._unread_beats -= 1
            else:
                return response

    async def read_rows(self, sink: Sink | None = None) -> Rows:
        collector = Collector()
        rows = await super().read_rows(sink or (lambda part: collector.add(part, self._received_bytes)))
        return collector.result(rows.columns)

    async def dump(self, database: str, files: Callable[[int], IO[bytes]], deadline_seconds: float) -> None:
        """Write the committed state of a database into `files(0)`, and its write-ahead log into `files(1)`.

        The node does nothing else in the meantime. The response bypasses the decoder, which would buffer it in memory.
        """
        name = values.encode_text(database)
        async with self.conversation(deadline_seconds, changes=False):
            self.send(wire.HEADER.pack(len(name) // values.WORD, _DUMP, 0, 0) + name)
            words, kind, *_ = wire.HEADER.unpack(header := self._read(wire.HEADER.size))
            if kind != _FILES:
                self._decoder.feed(header + self._read(words * values.WORD))
                self.expect(await self.receive(), wire.Empty, changes=False)
                raise wire.ProtocolError("the dump contains no files")
            for number in range(*struct.unpack("<Q", self._read(values.WORD))):
                while 0 not in self._read(values.WORD):  # The file's name.
                    pass
                (size,) = struct.unpack("<Q", self._read(values.WORD))
                with files(number) as file:
                    while size:
                        size -= file.write(self._read(min(size, _CHUNK_BYTES)))

    def _read(self, size: int) -> bytes:
        return self._stream.receive_exactly(size, self._deadline - time.monotonic())

    def _read_available(self) -> None:
        while data := self._stream.receive(_CHUNK_BYTES, 0):
            self._unanswered_since = math.inf
            self._decoder.feed(data)

    def _check_deadline(self) -> None:
        if time.monotonic() >= self._deadline:
            self.has_timed_out = True
            raise Disconnected("timed out waiting for a response")

    def _check_slow(self) -> None:
        self.slow_log.check()
        if (leader := self._find_leader()) == self.name:
            self.led_at = time.monotonic()
        self._check_deadline()
        if leader != self.name and pool.is_lost(leader, time.monotonic() - self.led_at):
            raise Disconnected(f"it is not responding, and {leader or 'no member'} is the leader")
