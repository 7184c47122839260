"""Carries the requests of `dbaccessor.dqlite.exchange` over a blocking socket. `finish` runs one.

A link always passes the leader's proxy, which reads the rest of an answer if the link closes in the middle of one.
"""

from __future__ import annotations

import select
import socket
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, cast

from dbaccessor.database import pool
from dbaccessor.dqlite import exchange, wire
from dbaccessor.dqlite.connection import SLOW_SECONDS
from dbaccessor.dqlite.exchange import Exchange

_CHUNK_BYTES = 64 * 1024
_DEFAULT_SECONDS = 10.0
_HEARTBEAT = wire.encode(exchange.LEADER)

_T = TypeVar("_T")


def finish(work: Coroutine[Any, Any, _T]) -> _T:
    """Run a coroutine that waits only by blocking, and return its result."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(_T, end.value)
    work.close()
    raise RuntimeError("a blocking request has waited for an event loop")


class Link(Exchange):
    """One thread at a time sends requests. Another one may call `beat`.

    `find_leader` is called while an answer is slow to come, and returns the present leader's name, "" for none.
    As in sqlite3, a result may have any size.
    """

    def __init__(
        self, stream: socket.socket, name: str, dialled_as: object, find_leader: Callable[[], str], token: int = 0
    ) -> None:
        super().__init__(name, dialled_as, token)
        self.used_at = time.monotonic()
        self.has_failed = False  # Whether the node has ended the connection, or has stopped answering.
        self._stream = stream
        self._find_leader = find_leader
        self._decoder = wire.Decoder()
        self._lock = threading.RLock()
        self._unsent = wire.HELLO
        self._unread_beats = 0
        self._deadline = 0.0
        self._led_at = 0.0  # When the present request began, or the node last said that it leads.
        stream.settimeout(SLOW_SECONDS)

    def close(self) -> None:
        """Close the connection. The node rolls an open transaction back."""
        with self._lock:
            self.usable = False
            self._stream.close()

    def beat(self, idle_limit_seconds: float) -> None:
        """Show the leader that this process runs, unless a request is pending. Never waits for an answer.

        If the link has not been used for longer than the limit, close it instead.
        """
        if not self._lock.acquire(blocking=False):
            return
        try:
            if time.monotonic() - self.used_at > idle_limit_seconds:
                self.close()
            if self.usable:
                self._take_what_has_arrived()
                self._stream.sendall(_HEARTBEAT)
                self._unread_beats += 1
        except (OSError, EOFError):
            self.has_failed = True
            self.close()
        finally:
            self._lock.release()

    async def reserve(self, changes: bool, deadline_seconds: float | None) -> None:
        self._lock.acquire()
        if changes and self.usable:
            # Notice an ended connection before sending. Afterwards, the outcome would be unknown.
            try:
                self._take_what_has_arrived()
            except (OSError, EOFError):
                self.has_failed = True
                self.close()
        self._led_at = time.monotonic()
        self._deadline = self._led_at + (_DEFAULT_SECONDS if deadline_seconds is None else deadline_seconds)

    def release(self) -> None:
        self.used_at = time.monotonic()
        self._lock.release()

    def explain(self, error: Exception) -> str:
        self.has_failed = True
        return f"{self.name}: {error}"

    def send(self, data: bytes) -> None:
        rest, self._unsent = memoryview(self._unsent + data), b""
        while rest:
            try:
                rest = rest[self._stream.send(rest[:_CHUNK_BYTES]) :]
            except TimeoutError:
                self._check_slow()

    async def receive(self) -> wire.Response:
        if self.querying:
            self._check_deadline()
        while True:
            if (response := self._decoder.next()) is None:
                try:
                    self._read()
                except TimeoutError:
                    self._check_slow()
            elif self._unread_beats:
                self._unread_beats -= 1
            else:
                return response

    def _read(self) -> None:
        if not (data := self._stream.recv(_CHUNK_BYTES)):
            raise EOFError("the node ended the connection")
        self._decoder.feed(data)

    def _take_what_has_arrived(self) -> None:
        readable = select.poll()
        readable.register(self._stream, select.POLLIN)
        while readable.poll(0):
            self._read()

    def _check_deadline(self) -> None:
        if time.monotonic() >= self._deadline:
            self.is_late = True
            raise TimeoutError("no answer in time")

    def _check_slow(self) -> None:
        self._check_deadline()
        if (leader := self._find_leader()) == self.name:
            self._led_at = time.monotonic()
        elif pool.is_lost(leader, time.monotonic() - self._led_at):
            raise ConnectionAbortedError(f"it does not answer, and {leader or 'no member'} leads")
