"""Cuts the entries that a follower's snapshot already contains off the front of each AppendEntries.

A follower has no entries from before the snapshot that it began with. libdqlite refuses a message that begins before
them, although they are committed. After one failed send, a new leader starts from its own snapshot, which may be older.
It then goes back by one entry for each heartbeat, and never finds a common one. A leader without a snapshot starts from
entry 1. The follower appends those entries to the end of its log, and aborts.

Why this cannot weaken Raft:

- The result is the message that the same leader would have sent at the same moment, with a higher `nextIndex`. Its
  term, its commit index and its last entry stay. The index and the term before its entries come from the leader's
  message, never from our files. Raft is safe for every `nextIndex`, and the node itself still checks that entry against
  its log. So a wrong snapshot index could only get a message refused. Nothing here answers, acknowledges or votes.
- The last entry has to stay, because libdqlite acknowledges its whole log after any message that fits. So a message
  that ends before the snapshot becomes a heartbeat for its own last entry, never for the snapshot's.
- `network.raft_terms` reads each message before the cut. It and `member.proxy.fast_election` use only the term and the
  last entry. `raft_aliases` changes only vote requests, and `raft_repeats` runs on the sender's side.
- The files are listed anew for each message that may need it. So it does not matter whether the snapshot was sent by a
  leader, taken by the node, copied (`data_copy`), or made by a restore.
- A leader whose disk was rolled back is not hidden. If its term at the snapshot's index differs, raft stops in the
  node. If its log ends earlier, the node answers as it would to that leader's heartbeat. A node that stops or keeps
  refusing is restarted, and every start compares the logs on disk (`dqlite.raft.log_comparison`).

Versions: seen with 1.18.7; 1.18.1 has the same code
Test: tests/functional/dbaccessor/member/test_catching_up.py
Remove when: a follower accepts an AppendEntries that begins before its snapshot
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from pathlib import Path

from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Message, Pieces


class OldEntries:
    """Filters one raft connection to the node in `directory`.

    `is_offered` returns whether a leader has begun to send a snapshot to the node, on any connection since its start.
    """

    def __init__(self, directory: Path, is_offered: Callable[[], bool]) -> None:
        self._directory = directory
        self._is_offered = is_offered
        self._last_index = -1  # The index at which the previous AppendEntries ended.
        self._skip_bytes = 0
        self._has_first_entry = False  # Whether the message that is passing begins with entry 1.

    def without(self, pieces: Pieces) -> memoryview:
        """Take the leader's next pieces. Return the bytes to give to the node now.

        Raises OSError if the connection has to end. The leader then sends its entries again.
        """
        kept = bytearray()
        for part, message in pieces:
            if message is not None:
                kept += self._header(message) or part
                continue
            if self._has_first_entry and self._snapshot_index():
                raise ConnectionAbortedError(
                    "the node received a snapshot while it was being sent the log from entry 1"
                )
            kept += part[self._skip_bytes :]
            self._skip_bytes = max(0, self._skip_bytes - len(part))
        return memoryview(kept)

    def _header(self, message: Message) -> bytes | None:
        """Return the header of the shortened message, or None if the message stays as it is."""
        self._has_first_entry = False
        if message.kind != APPEND_ENTRIES:
            return None
        term, before, _, commit, count, *entries = message.words
        # Nearly every message continues the previous one. Only a leader that goes back can reach behind the snapshot.
        continues, self._last_index = before == self._last_index, before + count
        old = 0 if continues or not count else min(count, self._snapshot_index() - before)
        if old <= 0:
            self._has_first_entry = before == 0
            return None
        self._skip_bytes = sum(word >> 32 for word in entries[1 : 2 * old : 2])
        words = (term, before + old, entries[2 * old - 2], commit, count - old, *entries[2 * old :])
        return struct.pack(f"<{2 + len(words)}Q", APPEND_ENTRIES, 8 * len(words), *words)

    def _snapshot_index(self) -> int:
        # An offered snapshot may be installed at any moment, or never. Cutting only entry 1 suits both cases: the node
        # then checks where the message begins, which it does not do for a message from entry 1.
        return Listing.of(self._directory).snapshot[1] or int(self._is_offered())
