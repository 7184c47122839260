"""What a leader has committed, taken from the engine and from the raft messages that pass its proxy. No I/O.

docs/explanation/consistency.md has the proof that local reads build on these indexes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft.file_format import CHANGE
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Message

# Three voters and three stand-bys are the rule. A follower beyond this number is left out, which is safe.
_MAX_FOLLOWERS: Final = 8
ANSWER: Final = struct.Struct(f"<{4 + _MAX_FOLLOWERS}Q")


class ReadIndex(NamedTuple):
    """What a proxy knows about `term`, in which its node has led. `term` is 0 if it has seen a later one, or none.

    - `needed`: the node has committed nothing beyond this index.
    - `commit`: the node's commit index, or else the last one that it has sent.
    - `changed`: no entry behind this index changes the members. It is at most `needed`.
    - `followers`: the Dqlite ids of those that have acknowledged exactly `needed`, in messages that the node has read.
      Only a leader on a distribution's libdqlite names any.
    """

    term: int = 0
    needed: int = 0
    commit: int = 0
    changed: int = 0
    followers: tuple[int, ...] = ()

    def encode(self) -> bytes:
        return ANSWER.pack(*self[:4], *(self.followers + (0,) * _MAX_FOLLOWERS)[:_MAX_FOLLOWERS])

    @classmethod
    def decode(cls, data: bytes) -> ReadIndex:
        term, needed, commit, changed, *followers = ANSWER.unpack(data)
        return cls(term, needed, commit, changed, tuple(filter(None, followers)))


class Indexes:
    """Covers one run of a node. Only the proxy's thread uses it, except that any thread may read `committed`.

    `read_commit` returns the node's commit index, or None if it does not run. `committed` is the newest term and commit
    index in a leader's message, sent or received.
    """

    def __init__(self, read_commit: Callable[[], int | None] = lambda: None) -> None:
        self.committed = (0, 0)
        self._term = self._sent = self._changed = 0
        self._read_commit = read_commit

    def record_sent(self, message: Message) -> None:
        if message.kind != APPEND_ENTRIES or message.words[0] < self._term:
            return
        term, before, _, commit, count = message.words[:5]
        self.committed = max(self.committed, (term, commit))
        if term > self._term:
            if message.words[3 + 2 * count if count else 2] != term:
                return  # Entries of earlier terms may follow.
            self._term = term
            self._sent = self._changed = before + count
        if before > self._sent:
            self._changed = before  # Entries that were not seen may have changed the members.
        for position in range(max(self._sent - before, 0), count):
            if message.words[6 + 2 * position] & 0xFF == CHANGE:
                self._changed = before + 1 + position
        self._sent = max(self._sent, before + count)

    def record_received(self, sender: int, message: Message, is_taken: Callable[[], bool]) -> None:
        """Call this before the node gets the message. `is_taken` returns whether it has read the message since."""
        if message.kind == APPEND_ENTRIES:
            self.committed = max(self.committed, (message.words[0], message.words[3]))

    def report(self, newest_term: int) -> ReadIndex:
        """`newest_term` is that of `raft_terms`."""
        return ReadIndex() if newest_term > self._term else self._report_in_term()

    def _report_in_term(self) -> ReadIndex:
        """The commit index also counts what the leader itself has stored, which no message shows."""
        if (commit := self._read_commit()) is None:
            return ReadIndex()
        return ReadIndex(self._term, max(commit, self._changed), commit, self._changed)
