"""Caches the latest log entries that passed through the proxy, so that the replica can advance without disk reads.

An index and a term identify an entry, because a term has one leader, which creates one entry for each index. Whether an
entry is committed is not known here. docs/contribute/read-proofs.md explains when the replica may use one. No I/O.
"""

from __future__ import annotations

import collections
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Message, Pieces
from dbaccessor.dqlite.raft.read_index import AppendEntries

# The proxy copies a payload before forwarding it. Larger payloads are read from disk instead, to avoid delaying
# commits.
MAX_MESSAGE_BYTES: Final = 256 << 10
MAX_BYTES: Final = 2 << 20
_OVERHEAD_BYTES: Final = 512  # Python's objects for one entry take about this much.


class Entry(NamedTuple):
    """An entry of the Raft log. `kind` is one of the kinds in `file_format`, such as CHANGE."""

    term: int
    kind: int
    data: memoryview


class RecentEntries:
    """The most recent entries that a node has received during one run. They are only kept while `is_wanted` is set.

    Only the proxy's thread calls `add`. Any thread may call `find`.
    """

    def __init__(self) -> None:
        self.is_wanted = False
        self._by_index: dict[int, Entry] = {}
        # The indexes and the size of each message whose entries are kept, oldest first.
        self._messages: collections.deque[tuple[range, int]] = collections.deque()
        self._size_bytes = 0

    def find(self, term: int, index: int) -> Entry | None:
        """Return the entry that the leader of `term` has created at this index, or None if it is not kept."""
        entry = self._by_index.get(index)
        return entry if entry is not None and entry.term == term else None

    def add(self, message: Message, payload: bytes) -> None:
        """Keep the entries of a complete AppendEntries, and forget the oldest ones."""
        append = AppendEntries.of(message)
        indexes = range(append.previous_index + 1, append.last_index + 1)
        rest = memoryview(payload)
        for index, term, type_and_size in zip(indexes, append.entry_terms, append.entry_types, strict=True):
            size = type_and_size >> 32
            if size % 8:  # libdqlite creates no such entry, and would expect padding that the message does not count.
                break
            self._by_index[index] = Entry(term, type_and_size & 0xFF, rest[:size])
            rest = rest[size:]
        size_bytes = len(payload) + len(indexes) * _OVERHEAD_BYTES
        self._messages.append((indexes, size_bytes))
        self._size_bytes += size_bytes
        while self._size_bytes > MAX_BYTES:
            self._forget_oldest_message()

    def _forget_oldest_message(self) -> None:
        indexes, size_bytes = self._messages.popleft()
        self._size_bytes -= size_bytes
        for index in indexes:
            self._by_index.pop(index, None)


class EntryCollector:
    """Reassembles the payloads on one raft connection, and adds each complete AppendEntries to `entries`."""

    def __init__(self, entries: RecentEntries) -> None:
        self._entries = entries
        self._message: Message | None = None  # The message whose payload is being collected.
        self._payload = bytearray()

    def feed(self, pieces: Pieces) -> None:
        """Process the next pieces from the connection. They need not stay valid after the call."""
        for piece, message in pieces:
            if message is not None:
                is_small = message.kind == APPEND_ENTRIES and 0 < message.payload_bytes <= MAX_MESSAGE_BYTES
                self._message = message if is_small and self._entries.is_wanted else None
            elif self._message is not None:
                self._payload += piece
                if len(self._payload) == self._message.payload_bytes:
                    self._entries.add(self._message, bytes(self._payload))
                    self._message = None
                    self._payload.clear()
