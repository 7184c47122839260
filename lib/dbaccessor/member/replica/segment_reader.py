"""Reads one segment file of the Raft log, to which the node may still be appending.

A segment is a sequence of batches. Each batch has a header and the data of its entries, and each of the two has a
checksum, so a reader can tell whether the node has finished writing a batch.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.file_format import WORD, Batch

# With O_DIRECT, the offset, the size and the memory of a read must be aligned to this size.
_BLOCK_BYTES: Final = 4096
# A program's query usually waits for one entry, but the applier's tick may find hundreds. The first read is therefore
# small, and each further read of the same pass is twice as large.
_MIN_READ_BYTES = 8 * _BLOCK_BYTES
_MAX_READ_BYTES = 64 * _BLOCK_BYTES
_EMPTY: Final = memoryview(b"")


class SegmentReader:
    """An open segment, whose first entry has the index `first_index`. The methods raise OSError.

    The reader bypasses the page cache if the file system allows that. The node writes in the same way, and cached pages
    would slow its writes down. `stat` identifies the file, which the node renames when the segment is full.
    """

    def __init__(self, path: Path, first_index: int) -> None:
        try:
            self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT)
        except OSError:
            self._descriptor = os.open(path, os.O_RDONLY)
        self.stat = os.fstat(self._descriptor)
        # Where the next batch begins, in the file and in the log. The file's first word is the version of its format.
        self._next_offset = WORD.size
        self._next_index = first_index
        # The bytes of the last read from the disk, and their offset in the file.
        self._buffer = _EMPTY
        self._buffer_offset = 0
        self._read_ahead_bytes = _MIN_READ_BYTES

    def close(self) -> None:
        os.close(self._descriptor)

    def has_known_format(self) -> bool:
        return self._read(0, WORD.size) == file_format.BEGINNING

    def batches(self) -> Iterator[tuple[int, Batch]]:
        """Yield the index of the first entry and the batch, for each batch whose header is complete.

        If the caller stops at a batch, the next call begins with that same batch.
        """
        self._buffer = _EMPTY  # The node may have written more since the last call.
        self._read_ahead_bytes = _MIN_READ_BYTES
        while (batch := file_format.parse_batch(self._read, self._next_offset)) is not None:
            yield self._next_index, batch
            self._next_offset = batch.end
            self._next_index += len(batch.entries)

    def read_data(self, batch: Batch) -> memoryview | None:
        """Return the data of a batch's entries, or None if the node has not finished writing it."""
        size = batch.end - batch.data
        data = self._read(batch.data, size)
        if len(self._buffer) > _MAX_READ_BYTES:
            self._buffer = _EMPTY  # An entry may have hundreds of megabytes, which must not stay in memory.
        if len(data) != size or file_format.buffer_checksum(data) != batch.data_sum:
            return None
        return data

    def _read(self, offset: int, size: int) -> memoryview:
        """Return exactly `size` bytes, or no bytes at all if the file ends earlier."""
        is_buffered = self._buffer_offset <= offset and offset + size <= self._buffer_offset + len(self._buffer)
        if not is_buffered:
            if offset + size > os.fstat(self._descriptor).st_size:
                return _EMPTY
            self._fill_buffer(offset, size)
        start = offset - self._buffer_offset
        data = self._buffer[start : start + size]
        return data if len(data) == size else _EMPTY

    def _fill_buffer(self, offset: int, size: int) -> None:
        self._buffer_offset = offset - offset % _BLOCK_BYTES
        min_bytes = max(offset + size - self._buffer_offset, self._read_ahead_bytes)
        self._read_ahead_bytes = min(2 * self._read_ahead_bytes, _MAX_READ_BYTES)
        block_count = (min_bytes + _BLOCK_BYTES - 1) // _BLOCK_BYTES
        # An anonymous mapping is aligned memory. Each read gets a new one, because callers keep views of the old one.
        memory = mmap.mmap(-1, block_count * _BLOCK_BYTES, flags=mmap.MAP_PRIVATE)
        read_bytes = os.preadv(self._descriptor, [memory], self._buffer_offset)
        self._buffer = memoryview(memory)[:read_bytes]
