"""Reads the committed entries of a running node's log, while the node appends to it, truncates it and prunes it."""

from __future__ import annotations

import contextlib
import mmap
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.file_format import WORD, Batch, Listing

_BLOCK_BYTES: Final = 4096
# A reader waits for one entry, but a tick finds hundreds. So each further read in a row takes twice as much.
_MIN_READ_BYTES = 8 * _BLOCK_BYTES
_MAX_READ_BYTES = 64 * _BLOCK_BYTES


class Gap(Exception):
    """The log no longer has the next entry: only a snapshot has it."""


class Entry(NamedTuple):
    """A committed log entry. `number` is its index."""

    number: int
    kind: int
    data: memoryview


class LogTail:
    """A reader that follows the log of a running node.

    `position` is the index of the last entry that was read. The methods raise Gap and OSError.
    """

    def __init__(self, directory: Path, position: int) -> None:
        self.position = position
        self._directory = directory
        self._agrees_with = 0  # The term of the leader whose entry was found in the log.
        self._segment: _Segment | None = None

    def read(self, term: int, last: int) -> Iterator[Entry]:
        """Yield the next entries up to `last`, which the leader of `term` has committed, as far as they are on disk."""
        if last <= self.position:
            return
        if term != self._agrees_with:
            if self._term_at(last) != term:
                return
            # Whatever was opened or read before this moment may have been truncated since.
            self.close()
            self._agrees_with = term
        while True:
            if self._segment is not None:
                yield from self._read_segment(self._segment, last)
            if self.position >= last or (following := self._open(self.position + 1, self._segment)) is None:
                return
            self.close()
            self._segment = following

    def close(self) -> None:
        segment = self._segment
        self._segment = None
        if segment is not None:
            segment.close()

    def _read_segment(self, segment: _Segment, last: int) -> Iterator[Entry]:
        for first, batch in segment.batches():
            if first + len(batch.entries) <= self.position + 1:
                continue
            if (data := segment.data(batch)) is None:
                return
            for number, (_, kind, size, _) in enumerate(batch.entries, first):
                if number > self.position:
                    self.position = number
                    yield Entry(number, kind, data[:size])
                if number == last:
                    return
                data = data[file_format.padded(size) :]

    def _term_at(self, index: int) -> int:
        """Return the term of an entry on disk, 0 if there is none."""
        if (segment := self._open(index)) is not None:
            with contextlib.closing(segment):
                for first, batch in segment.batches():
                    if index < first + len(batch.entries):
                        return batch.entries[index - first][0]
        return 0

    def _open(self, index: int, known: _Segment | None = None) -> _Segment | None:
        """Return the segment in which this entry is or will be. None if that is `known`, or in doubt."""
        listing = Listing.of(self._directory)
        first, name = _locate(listing, index)
        with contextlib.ExitStack() as failure, contextlib.suppress(FileNotFoundError):
            if not name or (known is not None and os.path.samestat(known.file, (self._directory / name).stat())):
                return None
            segment = failure.enter_context(contextlib.closing(_Segment(self._directory / name, first)))
            # The name of an open segment has no index. Its first entry follows the files that were there when it came.
            if next(segment.batches(), None) is not None and Listing.of(self._directory) == listing:
                if not segment.has_known_format():
                    raise file_format.UnknownFormat(f"{name} has an unknown format: install a tested libdqlite")
                failure.pop_all()
                return segment
        return None


def _locate(listing: Listing, index: int) -> tuple[int, str]:
    """Return the first index and the name of the segment for this entry, "" for none."""
    for first, last, name in listing.closed:
        if first <= index <= last:
            return first, name
    if index <= listing.snapshot[1]:
        raise Gap
    first = max(listing.snapshot[1], listing.closed[-1][1] if listing.closed else 0) + 1
    return first, listing.opened[0][1] if listing.opened and first <= index else ""


class _Segment:
    """A reader of one segment file.

    It bypasses the page cache, as the node does, because cached pages would make the node's writes slow.
    """

    def __init__(self, path: Path, first: int) -> None:
        try:
            self._fd = os.open(path, os.O_RDONLY | os.O_DIRECT)
        except OSError:
            self._fd = os.open(path, os.O_RDONLY)
        self.file = os.fstat(self._fd)
        # The offset of the next batch, and the index of its first entry.
        self._offset = WORD.size
        self._first = first
        self._window = memoryview(b"")
        self._window_at = 0
        self._read_bytes = _MIN_READ_BYTES

    def close(self) -> None:
        os.close(self._fd)

    def has_known_format(self) -> bool:
        return self._read(0, WORD.size) == file_format.BEGINNING

    def batches(self) -> Iterator[tuple[int, Batch]]:
        """Yield each batch with an intact header, after the index of its first entry.

        The next call begins with the batch at which the caller stops.
        """
        self._window = memoryview(b"")
        self._read_bytes = _MIN_READ_BYTES
        while (batch := file_format.parse_batch(self._read, self._offset)) is not None:
            yield self._first, batch
            self._offset = batch.end
            self._first += len(batch.entries)

    def data(self, batch: Batch) -> memoryview | None:
        """Return the entries' content, None while the node is still writing it."""
        size = batch.end - batch.data
        data = self._read(batch.data, size)
        if len(self._window) > _MAX_READ_BYTES:
            self._window = memoryview(b"")  # An entry may have hundreds of megabytes.
        return data if len(data) == size and file_format.buffer_checksum(data) == batch.data_sum else None

    def _read(self, offset: int, size: int) -> memoryview:
        """Return so many bytes, or none if the file ends before them."""
        if not self._window_at <= offset <= self._window_at + len(self._window) - size:
            if offset + size > os.fstat(self._fd).st_size:
                return memoryview(b"")
            self._window_at = offset - offset % _BLOCK_BYTES
            wanted = max(offset + size - self._window_at, self._read_bytes)
            self._read_bytes = min(2 * self._read_bytes, _MAX_READ_BYTES)
            aligned = mmap.mmap(-1, wanted + -wanted % _BLOCK_BYTES, mmap.MAP_PRIVATE)
            self._window = memoryview(aligned)[: os.preadv(self._fd, [aligned], self._window_at)]
        found = self._window[offset - self._window_at :][:size]
        return found if len(found) == size else memoryview(b"")
