"""Trims the entries that a follower's snapshot already contains from the front of each AppendEntries.

A follower has no entries from before its initial snapshot. libdqlite rejects a message that starts earlier than that,
even though those entries are committed. After one failed send, a new leader starts from its own snapshot, which may be
older. It then steps back one entry per heartbeat, and never finds a common one. A leader without a snapshot starts from
entry 1, and the follower appends those entries to the end of its log and aborts.

Why this cannot weaken Raft:

- The result is the message that the same leader would have sent at the same moment, with a higher `nextIndex`. Its
  term, its commit index and its last entry are unchanged. The index and the term before its entries come from the
  leader's message, never from our files. Raft is safe for every `nextIndex`, and the node itself still checks that
  entry against its log. A wrong snapshot index could therefore only cause a message to be rejected. Nothing here
  responds, acknowledges or votes.
- The last entry must be preserved, because libdqlite acknowledges its whole log after any matching message. So a
  message that ends before the snapshot becomes a heartbeat for its own last entry, never for the snapshot's.
- `network.raft_terms` reads each message before it is trimmed. It and `member.proxy.fast_election` use only the term
  and the last entry. `raft_aliases` changes only vote requests, and `raft_repeats` runs on the sender's side.
- The files are listed again for each message that may need it. So it does not matter whether the snapshot was sent by a
  leader, taken by the node, copied (`data_copy`), or made by a restore.
- A leader whose disk was rolled back is still detected. If its term at the snapshot's index differs, raft stops in the
  node. If its log ends earlier, the node responds as it would to that leader's heartbeat. A node that stops or keeps
  rejecting messages is restarted, and every start compares the logs on disk (`dqlite.raft.log_comparison`).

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
        self._has_first_entry = False  # Whether the current message begins with entry 1.

    def without(self, pieces: Pieces) -> memoryview:
        """Process the leader's next pieces, and return the bytes to pass to the node, without the old entries.

        Raises OSError if the connection must be closed. The leader then resends its entries.
        """
        output = bytearray()
        for part, message in pieces:
            if message is not None:
                output += self._trimmed_header(message) or part
                continue
            if self._has_first_entry and self._snapshot_index():
                raise ConnectionAbortedError(
                    "the node received a snapshot while it was being sent the log from entry 1"
                )
            output += part[self._skip_bytes :]
            self._skip_bytes = max(0, self._skip_bytes - len(part))
        return memoryview(output)

    def _trimmed_header(self, message: Message) -> bytes | None:
        """Return the header of the shortened message, or None if the message stays as it is."""
        self._has_first_entry = False
        if message.kind != APPEND_ENTRIES:
            return None
        term, previous_index, _, commit, count, *entries = message.words
        # Nearly every message continues the previous one. Only a leader that steps back can start before the snapshot.
        is_contiguous, self._last_index = previous_index == self._last_index, previous_index + count
        old_count = 0 if is_contiguous or not count else min(count, self._snapshot_index() - previous_index)
        if old_count <= 0:
            self._has_first_entry = previous_index == 0
            return None
        self._skip_bytes = sum(word >> 32 for word in entries[1 : 2 * old_count : 2])
        words = (
            term,
            previous_index + old_count,
            entries[2 * old_count - 2],
            commit,
            count - old_count,
            *entries[2 * old_count :],
        )
        return struct.pack(f"<{2 + len(words)}Q", APPEND_ENTRIES, 8 * len(words), *words)

    def _snapshot_index(self) -> int:
        # An offered snapshot may be installed at any moment, or never. Cutting only entry 1 suits both cases: the node
        # then checks where the message begins, which it does not do for a message from entry 1.
        return Listing.of(self._directory).snapshot[1] or int(self._is_offered())
