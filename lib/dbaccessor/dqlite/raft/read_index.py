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

# The response ends with eight unused words, which 0.11.0 expects.
ANSWER: Final = struct.Struct("<4Q64x")


class ReadIndex(NamedTuple):
    """What a proxy knows about its node's log, in the term in which the node was leader.

    - `term`: that term. It is 0 if the node has not been leader, or if the proxy has seen a later term.
    - `needed`: the node has committed nothing beyond this index.
    - `commit`: the node's commit index. The node has applied these entries, so a replica may advance as far.
    - `changed`: no entry after this index changes the members. It is at most `needed`.
    """

    term: int = 0
    needed: int = 0
    commit: int = 0
    changed: int = 0

    def encode(self) -> bytes:
        return ANSWER.pack(*self)

    @classmethod
    def decode(cls, data: bytes) -> ReadIndex:
        return cls(*ANSWER.unpack(data))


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

    `read_commit` returns the node's commit index, or None if it is not running. `read_stored` returns the last index on
    its disk, or 0. `committed` is the newest term and commit index in a leader's message, sent or received. Any thread
    may read `committed`. Only the proxy's thread uses the rest.
    """

    def __init__(
        self, read_commit: Callable[[], int | None] = lambda: None, read_stored: Callable[[], int] = int
    ) -> None:
        self.read_stored = read_stored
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

    def record_received(self, message: Message) -> None:
        if message.kind == APPEND_ENTRIES:
            append = AppendEntries.of(message)
            self.committed = max(self.committed, (append.term, append.commit_index))

    def report(self, newest_term: int) -> ReadIndex:
        """Return the read index, or an empty one if the node has not been leader in `newest_term`, the latest seen."""
        if newest_term > self._term:
            return ReadIndex()
        # Ask the node, because its commit index also counts what the leader itself has stored. No message shows that.
        commit = self._read_commit()
        if commit is None:
            return ReadIndex()
        return ReadIndex(term=self._term, needed=max(commit, self._changed), commit=commit, changed=self._changed)
