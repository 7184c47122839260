"""Bounds for what a leader has committed, taken from the raft messages that pass its proxy. No I/O.

Only our engine reports its commit index, which makes the bounds exact. docs/explanation/consistency.md has the proof
that local reads build on them.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

from dbaccessor.dqlite.raft.file_format import CHANGE
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message

# Three voters and three stand-bys are the rule. A follower beyond this number is left out, which is safe.
_MAX_FOLLOWERS: Final = 8
ANSWER: Final = struct.Struct(f"<{4 + _MAX_FOLLOWERS}Q")


class ReadIndex(NamedTuple):
    """What a proxy knows about `term`, in which its node has led. `term` is 0 if it has seen a later one, or none.

    - `needed`: the node has committed nothing beyond this index.
    - `commit`: the node's commit index, or else the last one that it has sent.
    - `changed`: no entry behind this index changes the members. It is at most `needed`.
    - `followers`: the Dqlite ids of those that have acknowledged exactly `needed`, in messages that the node has read.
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


class Node(Protocol):
    """What `Indexes` asks of `dbaccessor.dqlite.node.Node`."""

    @property
    def is_pinned(self) -> bool: ...
    @property
    def is_proven(self) -> bool: ...
    def commit_index(self) -> int | None: ...


class Indexes:
    """Covers one run of a node. Only the proxy's thread uses it, except that any thread may read `committed`.

    `committed` is the newest term and commit index in a leader's message, sent or received.
    """

    def __init__(self) -> None:
        self.committed = (0, 0)
        self._term = self._sent = self._needed = self._commit = self._changed = 0
        # Each follower's highest acknowledged index, and the function that says whether the node has read it.
        self._acknowledged: dict[int, tuple[int, Callable[[], bool]]] = {}
        self._read_commit: Callable[[], int | None] | None = None
        self._names_followers = True

    def consult(self, node: Node) -> None:
        """Adapt the reports to this node's library. Call this before the first one."""
        self._read_commit = node.commit_index if node.is_pinned else None
        # Another version might read an acknowledgement, and serve a query before it applies the entry.
        self._names_followers = node.is_proven

    def record_sent(self, message: Message) -> None:
        if message.kind != APPEND_ENTRIES or message.words[0] < self._term:
            return
        term, before, _, commit, count = message.words[:5]
        self.committed = max(self.committed, (term, commit))
        if term > self._term:
            if message.words[3 + 2 * count if count else 2] != term:
                return  # Entries of earlier terms may follow.
            self._term, self._acknowledged = term, {}
            self._sent = self._changed = before + count
            self._needed = self._commit = 0
        if before > self._sent:
            self._changed = before  # Entries that were not seen may have changed the members.
        for position in range(max(self._sent - before, 0), count):
            if message.words[6 + 2 * position] & 0xFF == CHANGE:
                self._changed = before + 1 + position
        self._sent, self._commit = max(self._sent, before + count), max(self._commit, commit)
        self._needed = max(self._needed, self._changed, commit)

    def record_received(self, sender: int, message: Message, is_taken: Callable[[], bool]) -> None:
        """Call this before the node gets the message. `is_taken` returns whether it has read the message since."""
        if message.kind == APPEND_ENTRIES:
            self.committed = max(self.committed, (message.words[0], message.words[3]))
        elif message.kind == APPEND_ENTRIES_RESULT and message.words[:2] == (self._term, 0):
            index = message.words[2]
            if index > self._acknowledged.get(sender, (0,))[0]:
                # An index beyond what was sent names a leftover of another leader, and proves nothing.
                self._acknowledged[sender] = index, is_taken if index <= self._sent else bool
                self._needed = max(self._needed, index)

    def report(self, newest_term: int, is_changing: Callable[[], bool]) -> ReadIndex:
        """`newest_term` is that of `raft_terms`. `is_changing`: whether it changes the members."""
        if newest_term > self._term:
            return ReadIndex()
        if self._read_commit is not None:
            return self._report_exactly(self._read_commit())
        followers: tuple[int, ...] = ()
        if self._names_followers and self._commit < self._needed:
            known = self._acknowledged.items()
            followers = tuple(each for each, (index, is_taken) in known if index == self._needed and is_taken())
            # During a change, the node may have counted these messages by members that the proxy has not seen yet.
            followers = () if is_changing() else followers
        return ReadIndex(self._term, self._needed, self._commit, self._changed, followers)

    def _report_exactly(self, commit: int | None) -> ReadIndex:
        """The commit index also counts what the leader itself has stored, which no message shows."""
        if commit is None:
            return ReadIndex()
        return ReadIndex(self._term, max(commit, self._changed), commit, self._changed)
