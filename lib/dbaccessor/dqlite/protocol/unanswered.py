"""Tracks a client's pending requests and transaction state by observing its traffic with the node.

A client may pipeline requests, so this module counts requests and responses (`dbaccessor.dqlite.protocol.wire`).
"""

from __future__ import annotations

import enum
from collections.abc import Callable

from dbaccessor.dqlite.protocol import wire

_ROWS = 7
_FAILURE = 0
# A message with rows ends with this byte if, and only if, more rows follow.
_MORE = 0xEE
# The start of a read-only transaction, which has no mark. Clients send it alone.
_BEGIN = wire.encode(wire.Request(wire.RequestType.EXEC_SQL, (0, "BEGIN")))
_DEFERRED = b"FOREIGN KEY constraint failed"
# A client resends a faster statement to the next leader, but not one that has run three times this long.
_SLOW_SECONDS = 0.5
# The asyncio client does not send a limit, so this is its default transaction deadline.
_BUSY_LIMIT_SECONDS = 10


class Activity(enum.Enum):
    """What a change of leader would interrupt."""

    IDLE = enum.auto()
    READING = enum.auto()  # A transaction without the lock, or a slow statement outside a transaction.
    WRITING = enum.auto()
    ENDING = enum.auto()  # COMMIT or ROLLBACK is under way.


class PendingResponses:
    """Tracks the requests and responses on one client connection. `clock` is the event loop's clock."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._count = 0
        self._active_at = clock()
        self._requests = _Messages(len(wire.HELLO))
        self._responses = _Messages(0)
        # The time at which the client asked for the write lock. None if it has not asked, or has released the lock.
        self._lock_requested_at: float | None = None
        self._share_requested_at: float | None = None  # The same for a write that shares a commit.
        self.holds_lock = False
        self.busy_limit_seconds = _BUSY_LIMIT_SECONDS
        self.has_just_begun = False  # Whether the node's latest bytes completed the response to a BEGIN.
        self.has_sent_ahead = False  # Whether a request with the mark FOLLOWS_LOCK has followed the latest BEGIN.
        self._held_lock = False  # The value of `holds_lock` before the latest COMMIT or ROLLBACK.
        self._asked_at = self._active_at
        self._transaction = Activity.IDLE
        self._beginning: Activity | None = None  # The transaction that an unanswered BEGIN asks for.

    @property
    def activity(self) -> Activity:
        if self._transaction is Activity.IDLE and self._count and self._beginning is None:
            return Activity.READING if self._clock() - self._asked_at >= _SLOW_SECONDS else Activity.IDLE
        if not self.busy_limit_seconds and self.idle_seconds >= _SLOW_SECONDS:
            return Activity.IDLE  # The program has closed its client, and may itself be waiting for the member's stop.
        return self._transaction

    @property
    def idle_seconds(self) -> float:
        """Return how long both sides have been silent, but 0 as long as the client may be waiting for a response."""
        if self._count or self._requests.lost or self._responses.lost:
            return 0.0
        return self._clock() - self._active_at

    @property
    def lock_wait_seconds(self) -> float:
        """Return how long the client has been waiting for the write lock of its database, 0 if it does not wait."""
        if self._share_requested_at is not None:
            return self._clock() - self._share_requested_at
        return 0.0 if self._lock_requested_at is None or self.holds_lock else self._clock() - self._lock_requested_at

    def asked(self, data: memoryview) -> None:
        """Process the next bytes from the client, in chunks of any size."""
        self._active_at = self._clock()
        self._asked_at = self._active_at
        for _, _, mark in self._requests.feed(data):
            self._count += 1
            if not mark:
                if len(data) == len(_BEGIN) and data == _BEGIN and self._transaction is Activity.IDLE:
                    self._beginning = Activity.READING
                    self.has_sent_ahead = False
            elif mark == wire.UNLOCKS:
                self._lock_requested_at = None
                self._held_lock = self.holds_lock
                self.holds_lock = False
                self._beginning = None
                self._transaction = Activity.ENDING
            elif mark == wire.LOCKS:
                self._beginning = Activity.WRITING
                self.has_sent_ahead = False
                if self._lock_requested_at is None:
                    self._lock_requested_at = self._active_at
            elif mark == wire.BEGINS_CONCURRENT:
                self._beginning = Activity.READING
                self.has_sent_ahead = False
            elif mark == wire.FOLLOWS_LOCK:
                self.has_sent_ahead = True
            elif mark == wire.SHARES:
                self._share_requested_at = self._active_at
            elif mark & wire.BUSY_LIMIT:
                self.busy_limit_seconds = mark - wire.BUSY_LIMIT

    def answered(self, data: memoryview) -> None:
        """Process the next bytes from the node, in chunks of any size."""
        self._active_at = self._clock()
        self.has_just_begun = False
        for kind, last_byte, _ in self._responses.feed(data):
            self._count -= kind != _ROWS or last_byte != _MORE
            if not self._count:
                self._share_requested_at = None
            if self._beginning is not None:
                if kind != _FAILURE:
                    is_waiting = not self._count or self.has_sent_ahead
                    self.has_just_begun = self._transaction is Activity.IDLE and is_waiting
                    self.holds_lock = self._beginning is Activity.WRITING
                    self._transaction = self._beginning
                self._beginning = None
            elif not self._count and self._transaction is Activity.ENDING:
                # The transaction stays open if COMMIT fails on a deferred constraint.
                self.holds_lock = kind == _FAILURE and self._held_lock and _DEFERRED in data.tobytes()
                self._transaction = Activity.WRITING if self.holds_lock else Activity.IDLE

    def restart_idle_clock(self) -> None:
        """Reset `idle_seconds` to 0. Also call this while the client is still reading a response: it is not idle."""
        self._active_at = self._clock()


class _Messages:
    """Splits a stream into messages, after its first `skip` bytes. Gives up at an empty body, and sets `lost`."""

    def __init__(self, skip: int) -> None:
        self.lost = False
        self._skip = skip
        self._kind: int | None = None
        self._mark = 0
        self._partial_header = b""

    def feed(self, data: memoryview) -> list[tuple[int, int, int]]:
        """Return (type, last byte, `Request.mark`) for each message that ends in `data`."""
        if self._partial_header:
            data = memoryview(self._partial_header + data)
            self._partial_header = b""
        messages = []
        size = len(data)
        end = self._skip  # Where the current message ends in `data`.
        while end <= size and not self.lost:
            if end and self._kind is not None:
                messages.append((self._kind, data[end - 1], self._mark))
            if size - end < wire.HEADER.size:
                self._partial_header = data[end:].tobytes()
                end = size
                break
            words, self._kind, _schema, self._mark = wire.HEADER.unpack_from(data, end)
            self.lost = not words
            end += wire.HEADER.size + 8 * words
        self._skip = end - size
        return messages
