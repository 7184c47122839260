"""Tracks the entries that a leader is replicating but has not committed, from the headers of its messages. No I/O."""

from __future__ import annotations

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message


class Backlog:
    """The newest leader's log, according to the messages that one node has sent or received.

    The proxy's thread updates it, and any thread may read it.
    """

    def __init__(self) -> None:
        self.commit_index = 0
        self.last_index = 0
        self.acknowledged_index = 0  # The last entry that this node has acknowledged as a follower.
        self._term = 0
        # The payload size and last index of the largest message whose entries are not all committed.
        self._largest = (0, 0)

    def record(self, message: Message) -> None:
        if message.kind != APPEND_ENTRIES:
            return
        term, previous_index, _, commit_index, count = message.words[:5]
        if term < self._term:
            return
        if term > self._term:  # A new leader may lack the uncommitted entries.
            self._term = term
            self.last_index = 0
            self._largest = (0, 0)
        self.commit_index = max(self.commit_index, commit_index)
        self.last_index = max(self.last_index, previous_index + count)
        if message.payload_bytes > self.largest_bytes(self.commit_index):
            self._largest = (message.payload_bytes, previous_index + count)

    def record_sent(self, message: Message) -> None:
        self.record(message)
        if message.kind == APPEND_ENTRIES_RESULT:
            _, rejected, last_stored, *_ = message.words
            if not rejected:
                self.acknowledged_index = max(self.acknowledged_index, last_stored)

    def largest_bytes(self, commit_index: int) -> int:
        """Return the size of the largest known message that has entries after `commit_index`, or 0."""
        size_bytes, last_index = self._largest
        return size_bytes if last_index > commit_index else 0
