"""Bounds a leader's commit index by the acknowledgements that pass its proxy, because libdqlite does not report it.

docs/contribute/read-proofs.md has the proof that local reads build on two bounds. The proxy sees each acknowledgement
before the node does, so the bounds also hold with these values:

- *needed* uses the highest acknowledged index in place of the commit index.
- *applied* is the last commit index that the node has sent. It equals *needed* if a majority of the voters, not
  counting the leader, has acknowledged exactly this index, and the node has read those messages from its sockets.

An acknowledgement from one of two followers is not enough, because the proxy cannot see whether the leader has stored
the entry. While one of three voters is down, reads therefore go to the leader after each write, until the next
heartbeat.

With an untested version, only a commit index that the node has sent counts as *applied*. The proof then needs raft's
rules, and not the order of the node's callbacks. No I/O.

Versions: all
Test: tests/unit/dbaccessor/client/local_reads/test_proof.py
Remove when: the library reports its commit index
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message
from dbaccessor.dqlite.raft.read_index import AppendEntries, Indexes, ReadIndex


class _Acknowledgement(NamedTuple):
    """A follower's highest acknowledged index. `counts` returns whether it is valid and the node has read it."""

    last_index: int
    counts: Callable[[], bool]


class CommitBounds(Indexes):
    """The `Indexes` of a node that does not report its commit index.

    `is_changing` returns whether a membership change is in progress. `is_proven` is true if our tests have passed on
    the node's library.
    """

    def __init__(self, is_changing: Callable[[], bool], *, is_proven: bool) -> None:
        super().__init__()
        self._is_changing = is_changing
        # Another version might read an acknowledgement, and serve a query before it applies the entry.
        self._reports_followers = is_proven
        self._needed = 0
        self._commit = 0
        self._acknowledged: dict[int, _Acknowledgement] = {}  # By the follower's Dqlite id.

    def record_sent(self, message: Message) -> None:
        term_before = self._term
        super().record_sent(message)
        if self._term > term_before:
            self._acknowledged = {}
            self._needed = 0
            self._commit = 0
        if message.kind == APPEND_ENTRIES and (append := AppendEntries.of(message)).term == self._term:
            self._commit = max(self._commit, append.commit_index)
            self._needed = max(self._needed, self._changed, self._commit)

    def record_received(self, sender: int, message: Message, is_delivered: Callable[[], bool]) -> None:
        super().record_received(sender, message, is_delivered)
        if message.kind != APPEND_ENTRIES_RESULT:
            return
        term, rejected_index, last_index = message.words[:3]
        known_index = self._acknowledged[sender].last_index if sender in self._acknowledged else 0
        if term != self._term or rejected_index != 0 or last_index <= known_index:
            return
        if last_index <= self._sent:
            self._acknowledged[sender] = _Acknowledgement(last_index, counts=is_delivered)
        else:
            # An index beyond what was sent refers to an entry left by another leader, and proves nothing.
            self._acknowledged[sender] = _Acknowledgement(last_index, counts=lambda: False)
        self._needed = max(self._needed, last_index)

    def _report_in_term(self) -> ReadIndex:
        return ReadIndex(
            term=self._term,
            needed=self._needed,
            commit=self._commit,
            changed=self._changed,
            followers=self._followers_with_needed(),
        )

    def _followers_with_needed(self) -> tuple[int, ...]:
        if not self._reports_followers or self._commit >= self._needed:
            return ()
        followers = tuple(
            follower
            for follower, acknowledgement in self._acknowledged.items()
            if acknowledgement.last_index == self._needed and acknowledgement.counts()
        )
        # During a change, the node may have counted these messages against a membership that the proxy has not seen
        # yet.
        return () if self._is_changing() else followers
