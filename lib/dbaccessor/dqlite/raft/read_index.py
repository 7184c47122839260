"""The read index: how far a replica must have applied the log before a local read may use it. No I/O.

A leader's proxy takes it from the engine, and from the raft messages that it forwards.

docs/contribute/read-proofs.md has the proof that local reads build on these indexes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft.file_format import CHANGE
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Message

# A cluster normally has three voters and three stand-bys. Followers beyond this number are omitted, which is safe.
_MAX_FOLLOWERS: Final = 8
ANSWER: Final = struct.Struct(f"<{4 + _MAX_FOLLOWERS}Q")


class ReadIndex(NamedTuple):
    """What a proxy knows about its node's log, in the term in which the node was leader.

    - `term`: that term. It is 0 if the node has not been leader, or if the proxy has seen a later term.
    - `needed`: the node has committed nothing beyond this index.
    - `commit`: the node's commit index, or else the last one that it has sent.
    - `changed`: no entry after this index changes the members. It is at most `needed`.
    - `followers`: the Dqlite ids of the followers that have acknowledged exactly `needed`, in messages that the node
      has read. Only a leader on a distribution's libdqlite reports any.
    """

    term: int = 0
    needed: int = 0
    commit: int = 0
    changed: int = 0
    followers: tuple[int, ...] = ()

    def encode(self) -> bytes:
        followers = self.followers[:_MAX_FOLLOWERS]
        padding = (0,) * (_MAX_FOLLOWERS - len(followers))
        return ANSWER.pack(self.term, self.needed, self.commit, self.changed, *followers, *padding)

    @classmethod
    def decode(cls, data: bytes) -> ReadIndex:
        term, needed, commit, changed, *followers = ANSWER.unpack(data)
        return cls(term, needed, commit, changed, tuple(follower for follower in followers if follower != 0))


class AppendEntries(NamedTuple):
    """The header of an AppendEntries. `previous_index` and `previous_term` are those of the entry before its first."""

    term: int
    previous_index: int
    previous_term: int
    commit_index: int
    entry_terms: tuple[int, ...]
    entry_types: tuple[int, ...]  # Only the lowest byte of each is the type.

    @classmethod
    def of(cls, message: Message) -> AppendEntries:
        term, previous_index, previous_term, commit_index, count = message.words[:5]
        entries = message.words[5 : 5 + 2 * count]
        return cls(term, previous_index, previous_term, commit_index, entries[0::2], entries[1::2])

    @property
    def last_index(self) -> int:
        return self.previous_index + len(self.entry_terms)

    @property
    def last_term(self) -> int:
        return self.entry_terms[-1] if self.entry_terms else self.previous_term


class Indexes:
    """Tracks a node's log indexes during one run, from the messages that pass through its proxy.

    `read_commit` returns the node's commit index, or None if it is not running. `committed` is the newest term and
    commit index in a leader's message, sent or received. Any thread may read `committed`. Only the proxy's thread uses
    the rest.
    """

    def __init__(self, read_commit: Callable[[], int | None] = lambda: None) -> None:
        self.committed = (0, 0)
        self._read_commit = read_commit
        self._term = 0  # The last term in which the node has sent an entry of that same term.
        self._sent = 0  # The highest index that it has sent in `_term`.
        self._changed = 0  # No entry between this index and `_sent` changes the members.

    def record_sent(self, message: Message) -> None:
        if message.kind != APPEND_ENTRIES:
            return
        append = AppendEntries.of(message)
        if append.term < self._term:
            return
        self.committed = max(self.committed, (append.term, append.commit_index))
        if append.term == self._term:
            self._record_entries(append)
        elif append.last_term == append.term:  # Otherwise, more entries of earlier terms may follow.
            self._term = append.term
            self._sent = append.last_index
            self._changed = append.last_index

    def _record_entries(self, append: AppendEntries) -> None:
        if append.previous_index > self._sent:
            self._changed = append.previous_index  # Entries that were not seen may have changed the members.
        for index, entry_type in enumerate(append.entry_types, start=append.previous_index + 1):
            if index > self._sent and entry_type & 0xFF == CHANGE:
                self._changed = index
        self._sent = max(self._sent, append.last_index)

    def record_received(self, sender: int, message: Message, is_delivered: Callable[[], bool]) -> None:
        """Call this before forwarding the message. `is_delivered` returns whether the node has read it by now."""
        if message.kind == APPEND_ENTRIES:
            append = AppendEntries.of(message)
            self.committed = max(self.committed, (append.term, append.commit_index))

    def report(self, newest_term: int) -> ReadIndex:
        """Return the read index, or an empty one if the node has not been leader in `newest_term`, the latest seen."""
        if newest_term > self._term:
            return ReadIndex()
        return self._report_in_term()

    def _report_in_term(self) -> ReadIndex:
        # Ask the node, because its commit index also counts what the leader itself has stored. No message shows that.
        commit = self._read_commit()
        if commit is None:
            return ReadIndex()
        return ReadIndex(term=self._term, needed=max(commit, self._changed), commit=commit, changed=self._changed)
