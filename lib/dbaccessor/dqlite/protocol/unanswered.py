"""Finds out whether a client waits for a response or for the write lock, from the bytes between client and node.

A client may send several requests at once, so this module counts them and their responses
(`dbaccessor.dqlite.protocol.wire`).
"""

from __future__ import annotations

from collections.abc import Callable

from dbaccessor.dqlite.protocol import wire

_ROWS = 7
_FAILURE = 0
# A message with rows ends with this byte if, and only if, more rows follow.
_MORE = 0xEE


class PendingResponses:
    """Follows the requests and responses on one connection of a client. `clock` is the event loop's."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._count = 0
        self._moved = clock()
        self._requests = _Messages(len(wire.HELLO))
        self._answers = _Messages(0)
        # The time at which the client asked for the write lock. None if it has not asked, or has released the lock.
        self._locks_since: float | None = None
        self.holds_lock = False

    @property
    def idle_seconds(self) -> float:
        """Return how long both sides have been silent, but 0 as long as the client may be waiting for a response."""
        if self._count or self._requests.lost or self._answers.lost:
            return 0.0
        return self._clock() - self._moved

    @property
    def is_answered(self) -> bool:
        """Return whether every complete request has its whole response."""
        return not self._count

    @property
    def lock_wait_seconds(self) -> float:
        """Return how long the client has been waiting for the write lock of its database, 0 if it does not wait."""
        return 0.0 if self._locks_since is None or self.holds_lock else self._clock() - self._locks_since

    def asked(self, data: memoryview) -> None:
        """Take the client's next bytes, in pieces of any size."""
        self.restart_idle_clock()
        for _, _, mark in self._requests.feed(data):
            self._count += 1
            if mark == wire.UNLOCKS:
                self._locks_since = None
                self.holds_lock = False
            elif mark == wire.LOCKS and self._locks_since is None:
                self._locks_since = self._moved

    def answered(self, data: memoryview) -> None:
        self.restart_idle_clock()
        for kind, last, _ in self._answers.feed(data):
            self._count -= kind != _ROWS or last != _MORE
            self.holds_lock |= self._locks_since is not None and kind != _FAILURE

    def restart_idle_clock(self) -> None:
        """Reset `idle_seconds` to 0. Also call this while the client is still reading a response: it is not idle."""
        self._moved = self._clock()


class _Messages:
    """Splits a stream into messages, after its first `skip` bytes. Gives up at an empty body, and sets `lost`."""

    def __init__(self, skip: int) -> None:
        self.lost = False
        self._skip = skip
        self._kind: int | None = None
        self._mark = 0
        self._held = b""  # The beginning of a header.

    def feed(self, data: memoryview) -> list[tuple[int, int, int]]:
        """Return (type, last byte, `Request.mark`) for each message that ends in `data`."""
        if self._held:
            data = memoryview(self._held + data)
            self._held = b""
        ended = []
        size = len(data)
        end = self._skip  # Where the present message ends in `data`.
        while end <= size and not self.lost:
            if end and self._kind is not None:
                ended.append((self._kind, data[end - 1], self._mark))
            if size - end < wire.HEADER.size:
                self._held = data[end:].tobytes()
                end = size
                break
            words, self._kind, _schema, self._mark = wire.HEADER.unpack_from(data, end)
            self.lost = not words
            end += wire.HEADER.size + 8 * words
        self._skip = end - size
        return ended
