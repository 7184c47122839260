"""Tracks how the local node responds to its leaders, because libdqlite does not report failures as a follower.

The node's proxy sees both the leaders' messages and the node's responses.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from dbaccessor.dqlite.raft import restarts
from dbaccessor.dqlite.raft.entries import Committed, LastEntry
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, INSTALL_SNAPSHOT, Message


class Contradicted(ConnectionError):
    """A leader's message would overwrite committed entries. Close the connection before the node reads it."""


class Following:
    """The node's replication state during one run. The proxy's thread updates it, and any thread may read it.

    - `committed`: the entries that were known to be committed when the node started. libdqlite protects later ones
    - `recorded`: the entries that have been recorded as committed since then
    - `is_contradicted`: a leader has other entries in their place
    - `offered`: the index of the last snapshot that a leader has begun to send, 0 for none
    - `install_failed`: the node has dropped its log for a snapshot, and could not write or load that snapshot
    - `sent`: how many messages of any kind the node has sent
    - `unanswered`: how many AppendEntries have arrived since the node last sent a message
    - `accepted`, `refused`: how many messages in a row the node has accepted, or refused
    - `refusing_seconds`: the time from the first of these refusals to the last
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.offered = self.sent = self.unanswered = self.accepted = self.refused = 0
        self.committed = Committed()
        self.recorded = Committed()
        self.is_contradicted = False
        self.install_failed = False
        self.refusing_seconds = 0.0
        self._clock = clock
        self._refusing_since = 0.0
        self._is_installing = False
        self._asked_index = 0  # The index before the entries of the last AppendEntries.

    def record_received(self, message: Message) -> None:
        """Record a message before the node reads it. Raises Contradicted."""
        if message.kind == INSTALL_SNAPSHOT:
            self.offered, self._is_installing = message.words[1], True
        elif message.kind == APPEND_ENTRIES:
            self._check_committed(message)
            self._asked_index = message.words[1]
            self.unanswered += 1

    def check_restarts(self, caller_restarts: Sequence[LastEntry]) -> None:
        """Check a node that connects, because libdqlite would install any snapshot from it. Raises Contradicted."""
        if any(restarts.have_replaced(caller_restarts, entries) for entries in (self.committed, self.recorded)):
            self.is_contradicted = True
            raise Contradicted("the caller's cluster has restarted without committed entries")

    def _check_committed(self, append: Message) -> None:
        _, previous_index, previous_term, _, count = append.words[:5]
        if not self.committed.index or previous_index > self.committed.index:
            return
        covered_count = min(count, self.committed.index - previous_index)
        term = append.words[3 + 2 * covered_count] if covered_count else previous_term
        if term > self.committed.term:
            self.is_contradicted = True
            raise Contradicted(f"the leader lacks the committed entry {previous_index + covered_count}")

    def record_sent(self, message: Message) -> None:
        self.sent, self.unanswered = self.sent + 1, 0
        if message.kind != APPEND_ENTRIES_RESULT:
            return
        _, rejected, last_stored, *_ = message.words
        if not rejected and not last_stored:
            pass  # The node is still receiving a large message, which it may yet refuse.
        elif not rejected:
            self._is_installing &= last_stored < self.offered
            self.accepted, self.refused, self.refusing_seconds = self.accepted + 1, 0, 0.0
        elif self._is_installing and rejected > self.offered:
            pass  # Heartbeats refer to the end of the leader's log, so the node rejects them while installing.
        elif self._is_installing and (rejected, last_stored) == (self.offered, 0) and rejected != self._asked_index:
            self.install_failed = True
        else:
            self._refusing_since = self._refusing_since if self.refused else self._clock()
            self.accepted, self.refused = 0, self.refused + 1
            self.refusing_seconds = self._clock() - self._refusing_since
