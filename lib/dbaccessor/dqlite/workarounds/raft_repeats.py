"""Drops the duplicates of log entries that a leader keeps sending until the follower acknowledges the first copy.

At every heartbeat, the leader resends all unacknowledged entries. A new leader even sends its whole log to a follower
that has not answered yet. The library queues these messages during a partition: after two seconds, there can be a
hundred of several megabytes each. The follower must read them all before it acknowledges a new entry.

A connection either delivers all bytes in order or closes, so one copy is enough. After `pause_seconds`, however, the
next copy is forwarded, because the acknowledgement may have been lost and the follower must hear from its leader. On an
overloaded machine, these copies can delay a follower for minutes. Replacing them with heartbeats may be unsafe, because
libdqlite acknowledges its entire log after any message that matches it.

A follower whose disk fails never acknowledges. The duplicates then grow with the log, until the library queues them
faster than they can be dropped, and the queue keeps every new entry in the leader's memory. The connection is therefore
closed after `timeout_seconds` of duplicates. The library then discards its queue, and reconnects immediately.
Duplicates of acknowledged entries do not count: on a slow link, the entries that the follower needs next are queued
behind them.

Versions: seen with 1.18.7
Test: tests/unit/dbaccessor/dqlite/workarounds/test_raft_repeats.py
Remove when: the library does not send entries again while their first copy is on its way
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.raft.protocol import Message, Messages, Pieces

# Smaller duplicates are forwarded, because they delay nothing: at 1 Gbit/s, this much takes half a millisecond.
_LARGE_BYTES: Final = 64 * 1024


class Repeats:
    """Filters one connection. `on_message` gets each message, dropped or not, so that no second parser is needed.

    `stored` returns the last index that the follower has acknowledged.
    """

    def __init__(
        self,
        pause_seconds: float,
        timeout_seconds: float,
        clock: Callable[[], float] = time.monotonic,
        on_message: Callable[[Message], None] = lambda _: None,
        stored: Callable[[], int] = lambda: 0,
    ) -> None:
        self._stored = stored
        self._on_message = on_message
        self._pause_seconds = pause_seconds
        self._timeout_seconds = timeout_seconds
        self._clock = clock
        self._messages = Messages()
        self._is_forwarding = True
        self._has_given_up = False
        # Identifies the last large message: its term, and the log index before its entries.
        self._last: tuple[int, ...] = ()
        self._forwarded_at = float("-inf")  # The time at which payload was last forwarded.
        self._repeated_since: float | None = None  # When `_last` began repeating without an acknowledgement.

    def without(self, data: memoryview) -> Pieces:
        """Process the leader's next bytes, and return the pieces to forward to the follower, without duplicates.

        Raises ConnectionError if the connection must be closed.
        """
        if self._has_given_up:  # Raise one call late, so that the follower gets the last forwarded message whole.
            raise ConnectionAbortedError("the follower is not acknowledging entries")
        forwarded: Pieces = []
        for part, message in self._messages.feed(data):
            if message is not None:
                self._on_message(message)
                self._is_forwarding = self._should_forward(message)
            elif self._is_forwarding:
                self._forwarded_at = self._clock()
            if self._is_forwarding:
                forwarded.append((part, message))
        return forwarded

    def _should_forward(self, message: Message) -> bool:
        if self._has_given_up:
            return False
        if message.kind != protocol.APPEND_ENTRIES or message.payload_bytes < _LARGE_BYTES:
            return True
        last, self._last = self._last, message.words[:2]
        if last != self._last:
            self._repeated_since = None
            return True
        now = self._clock()
        if self._repeated_since is None or self._stored() > message.words[1]:
            self._repeated_since = now
        self._has_given_up = now >= self._repeated_since + self._timeout_seconds
        return not self._has_given_up and now >= self._forwarded_at + self._pause_seconds
