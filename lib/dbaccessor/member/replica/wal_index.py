"""Writes SQLite's WAL-index: the file `DATABASE-shm`, through which readers find pages in the write-ahead log.

https://sqlite.org/walformat.html describes the format. The file consists of blocks. Each block has the page numbers of
consecutive frames of the log, and a hash table that leads from a page number to these frames. The first block begins
with a header, which says up to which frame the log is committed. SQLite's locks are byte ranges of this file too.
"""

from __future__ import annotations

import fcntl
import mmap
import os
import struct
import time
from typing import Final, NamedTuple

from dbaccessor.member.replica import wal_checksum

# The format version of both the index and the log.
VERSION: Final = 3007000

_HEADER: Final = struct.Struct("<I4xIBBHIIII8s")
_HEADER_CHECKSUM: Final = struct.Struct("<II")
_HEADER_BYTES: Final = _HEADER.size + _HEADER_CHECKSUM.size  # The file begins with two copies of this size.
# The position of `commit_count` in a header. A checkpoint does not change that field.
COMMIT_COUNT_BYTES: Final = slice(8, 12)

_BLOCK_BYTES: Final = 32768
_WORD_BYTES: Final = 4
_WORDS_PER_BLOCK: Final = 4096  # Each word is the page number of one frame. The hash table follows them.
_HEADER_WORDS: Final = 34  # In the first block, the headers and the locks take the place of this many words.
_HASH_SLOTS: Final = 8192
_HASH_FACTOR: Final = 383

_WRITE_LOCK_OFFSET: Final = 120
_FLOCK: Final = struct.Struct("hhqqi4x")  # Linux's `struct flock`: type, whence, start, length and process id.
_LOCK_SECONDS: Final = 1.0
_LOCK_RETRY_SECONDS: Final = 0.001


class IndexHeader(NamedTuple):
    """The header of the index, which describes the last commit.

    - `frame_count`: the number of committed frames in the log
    - `page_count`: the size of the database after that commit
    - `first_sum` and `second_sum`: the checksum of the last committed frame
    - `salt`: the random bytes that the log's header and all its valid frames contain
    """

    version: int
    commit_count: int
    is_initialized: bool
    is_big_endian: bool
    page_bytes: int
    frame_count: int
    page_count: int
    first_sum: int
    second_sum: int
    salt: bytes


class _Block(NamedTuple):
    """One mapped block: as bytes, as the words that hold page numbers, and the slots of its hash table."""

    memory: memoryview
    words: memoryview
    hash_table: memoryview


class WalIndex:
    """The writer's access to an open WAL-index. The caller owns the file descriptor. The methods raise OSError."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._blocks: list[_Block] = []

    def unmap(self) -> None:
        self._blocks.clear()

    def read_header_bytes(self) -> bytes:
        """Return both copies of the header, for a comparison with an earlier state.

        This avoids the mapping, which would kill the process with SIGBUS if another program had truncated the file.
        """
        return os.pread(self._descriptor, 2 * _HEADER_BYTES, 0)

    def read_header(self) -> IndexHeader:
        return IndexHeader._make(_HEADER.unpack_from(self._map_block(0).memory))

    def publish(self, header: IndexHeader) -> None:
        """Write a new header. That is the commit: from now on, readers see the frames that it counts."""
        encoded = _HEADER.pack(*header)
        encoded += _HEADER_CHECKSUM.pack(*wal_checksum.extend(wal_checksum.INITIAL, encoded))
        # A reader reads the first copy and then the second, and tries again if they differ. So the writer must use the
        # opposite order. Only x86 keeps this order without a memory barrier, which Python does not have.
        block = self._map_block(0).memory
        block[_HEADER_BYTES : 2 * _HEADER_BYTES] = encoded
        block[:_HEADER_BYTES] = encoded

    def add_frame(self, frame_number: int, page_number: int) -> None:
        """Record which page a frame of the log contains. Frames are numbered from 1, and must be added in order."""
        block_number, word = divmod(_HEADER_WORDS + frame_number - 1, _WORDS_PER_BLOCK)
        memory, words, hash_table = self._map_block(block_number)
        first_word = _HEADER_WORDS if block_number == 0 else 0
        if word == first_word:  # The block may still describe frames from before the last checkpoint.
            start = first_word * _WORD_BYTES
            memory[start:] = bytes(_BLOCK_BYTES - start)
        words[word] = page_number
        # A slot of the hash table holds the position of a frame in this block, counted from 1. A free slot holds 0.
        slot = page_number * _HASH_FACTOR % _HASH_SLOTS
        while hash_table[slot] != 0:
            slot = (slot + 1) % _HASH_SLOTS
        hash_table[slot] = word - first_word + 1

    def take_write_lock(self) -> None:
        """Take SQLite's write lock. This may wait, because a reader takes it after seeing a half-written header."""
        deadline = time.monotonic() + _LOCK_SECONDS
        while True:
            try:
                self._set_write_lock(fcntl.F_WRLCK)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_LOCK_RETRY_SECONDS)

    def release_write_lock(self) -> None:
        self._set_write_lock(fcntl.F_UNLCK)

    def _set_write_lock(self, lock_type: int) -> None:
        # This kind of lock belongs to the open file, not to the process, so this process's SQLite cannot drop it.
        request = _FLOCK.pack(lock_type, os.SEEK_SET, _WRITE_LOCK_OFFSET, 1, 0)
        fcntl.fcntl(self._descriptor, fcntl.F_OFD_SETLK, request)

    def _map_block(self, block_number: int) -> _Block:
        """Return a block as writable memory, and extend the file if necessary."""
        while len(self._blocks) <= block_number:
            offset = len(self._blocks) * _BLOCK_BYTES
            # Reserve the space first. On a full disk, a write to the mapping would kill the process with SIGBUS.
            os.posix_fallocate(self._descriptor, offset, _BLOCK_BYTES)
            memory = memoryview(mmap.mmap(self._descriptor, _BLOCK_BYTES, offset=offset))
            hash_table = memory[_WORDS_PER_BLOCK * _WORD_BYTES :].cast("H")
            self._blocks.append(_Block(memory, memory.cast("I"), hash_table))
        return self._blocks[block_number]
