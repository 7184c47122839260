"""Tracks how much of a leader's log each follower has stored. libdqlite knows this, but does not report it.

The leader's proxy sees both the entries that the node sends, and the followers' acknowledgements.
"""

from __future__ import annotations

import math
import time
from typing import NamedTuple

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message


class Acknowledgement(NamedTuple):
    """A follower has stored its log up to `last_index`, as it reported at the monotonic time `at`."""

    last_index: int
    at: float


class Progress:
    """The leader's view of replication. The proxy's thread updates it, and any thread may read it.

    `sent` is the last term in which the node was leader, and the index of its last entry. `refused_at` holds the
    monotonic time at which each follower last rejected a message. `busy_at` holds the time at which it last responded
    without acknowledging anything, as it does while receiving or applying a large entry.
    """

    def __init__(self) -> None:
        self.sent = (0, 0)
        self.committed = 0
        self.stored: dict[int, Acknowledgement] = {}
        self.refused_at: dict[int, float] = {}
        self.busy_at: dict[int, float] = {}

    def record_sent(self, message: Message) -> None:
        if message.kind == APPEND_ENTRIES:
            self.sent = max(self.sent, (message.words[0], message.words[1] + message.words[4]))
            self.committed = max(self.committed, message.words[3])

    def record_received(self, sender: int, message: Message) -> None:
        if message.kind == APPEND_ENTRIES_RESULT and message.words[1]:
            self.refused_at[sender] = time.monotonic()

    def record_stored(self, follower: int, last_index: int) -> None:
        if last_index:
            self.stored[follower] = Acknowledgement(last_index, time.monotonic())
        else:
            self.busy_at[follower] = time.monotonic()

    def is_keeping_up(self, follower: int, since: float) -> bool:
        """Return whether the follower has every committed entry, and was busy with a later one at or after `since`."""
        stored = self.stored.get(follower)
        is_busy = self.busy_at.get(follower, -math.inf) >= since
        return is_busy and stored is not None and stored.last_index >= self.committed
