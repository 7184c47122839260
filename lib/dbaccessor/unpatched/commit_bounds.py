"""Bounds a leader's commit index by the acknowledgements that pass its proxy, because libdqlite does not report it.

docs/explanation/consistency.md has the proof that local reads build on these bounds. No I/O.

Versions: all
Test: tests/unit/dbaccessor/client/local_reads/test_proof.py
Remove when: the library reports its commit index
"""

from __future__ import annotations

from collections.abc import Callable

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message
from dbaccessor.dqlite.raft.read_index import Indexes, ReadIndex


class CommitBounds(Indexes):
    """`is_changing` returns whether the node changes the members. `is_proven`: our tests have passed on its library."""

    def __init__(self, is_changing: Callable[[], bool], *, is_proven: bool) -> None:
        super().__init__()
        self._is_changing = is_changing
        # Another version might read an acknowledgement, and serve a query before it applies the entry.
        self._names_followers = is_proven
        self._needed = self._commit = 0
        # Each follower's highest acknowledged index, and the function that says whether the node has read it.
        self._acknowledged: dict[int, tuple[int, Callable[[], bool]]] = {}

    def record_sent(self, message: Message) -> None:
        term_before = self._term
        super().record_sent(message)
        if self._term > term_before:
            self._acknowledged = {}
            self._needed = self._commit = 0
        if message.kind == APPEND_ENTRIES and message.words[0] == self._term:
            self._commit = max(self._commit, message.words[3])
            self._needed = max(self._needed, self._changed, self._commit)

    def record_received(self, sender: int, message: Message, is_taken: Callable[[], bool]) -> None:
        super().record_received(sender, message, is_taken)
        if message.kind == APPEND_ENTRIES_RESULT and message.words[:2] == (self._term, 0):
            index = message.words[2]
            if index > self._acknowledged.get(sender, (0,))[0]:
                # An index beyond what was sent names a leftover of another leader, and proves nothing.
                self._acknowledged[sender] = index, is_taken if index <= self._sent else bool
                self._needed = max(self._needed, index)

    def _report_in_term(self) -> ReadIndex:
        followers: tuple[int, ...] = ()
        if self._names_followers and self._commit < self._needed:
            known = self._acknowledged.items()
            followers = tuple(each for each, (index, is_taken) in known if index == self._needed and is_taken())
            # During a change, the node may have counted these messages by members that the proxy has not seen yet.
            followers = () if self._is_changing() else followers
        return ReadIndex(self._term, self._needed, self._commit, self._changed, followers)
