"""Follows how much of a leader's log each follower has stored. libdqlite knows this, but does not report it.

The leader's proxy sees both the entries that the node sends, and the followers' acknowledgements.
"""

from __future__ import annotations

import time
from typing import NamedTuple

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message


class Acknowledgement(NamedTuple):
    """A follower's log is on its disk up to `last_index`. It said so at the monotonic time `at`."""

    last_index: int
    at: float


class Progress:
    """The proxy's thread updates this object, and any thread may read it.

    `sent` is the term in which the node last led, and the index of its last entry. `refused_at` has the
    monotonic time at which each follower last refused a message.
    """

    def __init__(self) -> None:
        self.sent = (0, 0)
        self.stored: dict[int, Acknowledgement] = {}
        self.refused_at: dict[int, float] = {}

    def record_sent(self, message: Message) -> None:
        if message.kind == APPEND_ENTRIES:
            self.sent = max(self.sent, (message.words[0], message.words[1] + message.words[4]))

    def record_received(self, sender: int, message: Message) -> None:
        if message.kind == APPEND_ENTRIES_RESULT and message.words[1]:
            self.refused_at[sender] = time.monotonic()

    def record_stored(self, follower: int, last_index: int) -> None:
        self.stored[follower] = Acknowledgement(last_index, time.monotonic())
