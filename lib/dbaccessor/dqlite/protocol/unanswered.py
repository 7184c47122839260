"""Finds out what a client waits for, and whether it has a transaction, from the bytes between client and node.

A client may send several requests at once, so this module counts them and their responses
(`dbaccessor.dqlite.protocol.wire`).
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
# A client repeats a quicker statement on the next leader. It does not repeat one that has taken three times as long.
_SLOW_SECONDS = 0.5
# The asyncio client names no limit. This is the default deadline of its transactions.
_BUSY_LIMIT_SECONDS = 10


class Activity(enum.Enum):
    """What a change of leader would interrupt."""

    IDLE = enum.auto()
    READING = enum.auto()  # A read-only transaction, or a slow statement outside a transaction.
    WRITING = enum.auto()
    ENDING = enum.auto()  # COMMIT or ROLLBACK is under way.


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
        self._shares_since: float | None = None  # The same for a write that shares a commit.
        self.holds_lock = False
        self.busy_limit_seconds = _BUSY_LIMIT_SECONDS
        self.has_just_begun = False  # Whether the latest bytes of the node have completed the answer to a BEGIN.
        self.asks_for_grant = False  # Whether a query with the mark ASKS_FOR_GRANT has followed the latest BEGIN.
        self._held_lock = False  # Before the latest COMMIT or ROLLBACK.
        self._asked_at = self._moved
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
        if self._count or self._requests.lost or self._answers.lost:
            return 0.0
        return self._clock() - self._moved

    @property
    def lock_wait_seconds(self) -> float:
        """Return how long the client has been waiting for the write lock of its database, 0 if it does not wait."""
        if self._shares_since is not None:
            return self._clock() - self._shares_since
        return 0.0 if self._locks_since is None or self.holds_lock else self._clock() - self._locks_since

    def asked(self, data: memoryview) -> None:
        """Take the client's next bytes, in pieces of any size."""
        self._moved = self._clock()
        self._asked_at = self._moved
        for _, _, mark in self._requests.feed(data):
            self._count += 1
            if not mark:
                if len(data) == len(_BEGIN) and data == _BEGIN and self._transaction is Activity.IDLE:
                    self._beginning = Activity.READING
                    self.asks_for_grant = False
            elif mark == wire.UNLOCKS:
                self._locks_since = None
                self._held_lock = self.holds_lock
                self.holds_lock = False
                self._beginning = None
                self._transaction = Activity.ENDING
            elif mark == wire.LOCKS:
                self._beginning = Activity.WRITING
                self.asks_for_grant = False
                if self._locks_since is None:
                    self._locks_since = self._moved
            elif mark == wire.ASKS_FOR_GRANT:
                self.asks_for_grant = True
            elif mark == wire.SHARES:
                self._shares_since = self._moved
            elif mark & wire.BUSY_LIMIT:
                self.busy_limit_seconds = mark - wire.BUSY_LIMIT

    def answered(self, data: memoryview) -> None:
        self._moved = self._clock()
        self.has_just_begun = False
        for kind, last, _ in self._answers.feed(data):
            self._count -= kind != _ROWS or last != _MORE
            if not self._count:
                self._shares_since = None
            if self._beginning is not None:
                if kind != _FAILURE:
                    is_waiting = not self._count or self.asks_for_grant
                    self.has_just_begun = self._transaction is Activity.IDLE and is_waiting
                    self.holds_lock = self._beginning is Activity.WRITING
                    self._transaction = self._beginning
                self._beginning = None
            elif not self._count and self._transaction is Activity.ENDING:
                # After a COMMIT that a deferred constraint has refused, the transaction goes on.
                self.holds_lock = kind == _FAILURE and self._held_lock and _DEFERRED in data.tobytes()
                self._transaction = Activity.WRITING if self.holds_lock else Activity.IDLE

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
