"""Follows the Raft log of a running node, like `tail -f`, and yields only committed entries.

An entry comes from memory if the proxy still has it, and otherwise from the disk.

The node is unaware of this reader. At any moment, it may append entries, truncate uncommitted ones, rename a full
segment, or delete old segments after a snapshot. docs/contribute/read-proofs.md explains why reading is still safe.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.dqlite.raft.recent_entries import RecentEntries
from dbaccessor.member.replica.segment_reader import SegmentReader

# After this many bytes from memory, the node has started a new segment. Keeping the old one open would pin its space.
_SEGMENT_BYTES: Final = 8 << 20


class Gap(Exception):
    """The node has deleted the next entry from its log. The reader must start again from a snapshot."""


class CommittedEntry(NamedTuple):
    """An entry of the Raft log. `kind` is one of the kinds in `file_format`, such as CHANGE."""

    log_index: int
    kind: int
    data: memoryview


class _SegmentName(NamedTuple):
    """The name of a segment's file, and the index of the segment's first entry."""

    name: str
    first_index: int


class LogTail:
    """A reader of the log in `directory`. `position` is the index of the last entry that it has yielded.

    The methods raise Gap and OSError.
    """

    def __init__(self, directory: Path, position: int, recent: RecentEntries) -> None:
        self.position = position
        self._recent = recent
        self._bytes_from_memory = 0  # The number of bytes yielded since the disk was last read.
        self._directory = directory
        self._verified_term = 0  # The log on the disk is known to agree with the log of this term's leader.
        self._segment: SegmentReader | None = None

    def read(self, term: int, last_index: int) -> Iterator[CommittedEntry]:
        """Yield the entries after `position`, up to `last_index`, which the leader of `term` must have committed.

        The iteration ends early if the node has not received or stored all of these entries yet.
        """
        yield from self._read_memory(term, last_index)
        if self.position < last_index:
            yield from self._read_disk(term, last_index)

    def close(self) -> None:
        """Close the current segment. A later `read` opens it again."""
        segment = self._segment
        self._segment = None
        if segment is not None:
            segment.close()

    def _read_memory(self, term: int, last_index: int) -> Iterator[CommittedEntry]:
        # Only entries of the leader's own term are certainly in its log.
        while self.position < last_index and (entry := self._recent.find(term, self.position + 1)) is not None:
            self.position += 1
            self._bytes_from_memory += len(entry.data)
            yield CommittedEntry(self.position, entry.kind, entry.data)
        if self._bytes_from_memory > _SEGMENT_BYTES:
            self.close()

    def _read_disk(self, term: int, last_index: int) -> Iterator[CommittedEntry]:
        self._bytes_from_memory = 0
        if term != self._verified_term:
            # The disk may still have entries of a deposed leader at these indexes. But if the last entry has the
            # leader's term, all earlier entries are the leader's too (Raft's Log Matching).
            if self._term_at(last_index) != term:
                return
            self.close()  # The node may have truncated the open segment since it was opened.
            self._verified_term = term
        while True:
            if self._segment is not None:
                yield from self._read_segment(self._segment, last_index)
            if self.position >= last_index:
                return
            next_segment = self._open_segment(self.position + 1, already_open=self._segment)
            if next_segment is None:
                return
            self.close()
            self._segment = next_segment

    def _read_segment(self, segment: SegmentReader, last_index: int) -> Iterator[CommittedEntry]:
        for first_index, batch in segment.batches():
            last_in_batch = first_index + len(batch.entries) - 1
            if last_in_batch <= self.position:
                continue
            data = segment.read_data(batch)
            if data is None:
                return
            for index, (_term, kind, size, _offset) in enumerate(batch.entries, start=first_index):
                if index > self.position:
                    self.position = index
                    yield CommittedEntry(index, kind, data[:size])
                if index == last_index:
                    return
                data = data[file_format.padded(size) :]

    def _term_at(self, index: int) -> int | None:
        """Return the term of the entry with this index, or None if the disk has no such entry."""
        segment = self._open_segment(index)
        if segment is None:
            return None
        with contextlib.closing(segment):
            for first_index, batch in segment.batches():
                if index < first_index + len(batch.entries):
                    term, _kind, _size, _offset = batch.entries[index - first_index]
                    return term
        return None

    def _open_segment(self, index: int, already_open: SegmentReader | None = None) -> SegmentReader | None:
        """Open the segment that contains the entry with this index, or that will contain it.

        Return None if that is the segment `already_open`, or if it is not certain yet which segment it is.
        """
        listing = Listing.of(self._directory)
        segment_name = _locate(listing, index)
        if segment_name is None:
            return None
        path = self._directory / segment_name.name
        with contextlib.ExitStack() as on_failure, contextlib.suppress(FileNotFoundError):
            if already_open is not None and os.path.samestat(already_open.stat, path.stat()):
                return None
            segment = SegmentReader(path, segment_name.first_index)
            on_failure.callback(segment.close)
            # The name of a segment that is still being written has no index, so `_locate` has inferred it from the
            # other files. That is right only if the segment has begun, and the files have not changed meanwhile.
            has_begun = next(segment.batches(), None) is not None
            if not has_begun or Listing.of(self._directory) != listing:
                return None
            if not segment.has_known_format():
                raise file_format.UnknownFormat(
                    f"{segment_name.name} has an unknown format: install a tested libdqlite"
                )
            on_failure.pop_all()
            return segment
        return None  # The node has renamed or deleted the file since it was listed.


def _locate(listing: Listing, index: int) -> _SegmentName | None:
    """Return the segment to which the entry with this index belongs, or None if there is none yet. Raises Gap."""
    for first_index, last_index, name in listing.closed:
        if first_index <= index <= last_index:
            return _SegmentName(name, first_index)
    _, snapshot_index, _, _ = listing.snapshot
    if index <= snapshot_index:
        raise Gap
    # The oldest open segment continues after the snapshot and after the last closed segment.
    last_closed_index = 0
    if listing.closed:
        _, last_closed_index, _ = listing.closed[-1]
    first_open_index = max(snapshot_index, last_closed_index) + 1
    if not listing.opened or index < first_open_index:
        return None
    _, name = listing.opened[0]
    return _SegmentName(name, first_open_index)
