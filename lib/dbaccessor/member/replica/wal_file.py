"""Commits pages to a SQLite file as its only writer, so that any sqlite3 in any process reads whole transactions.

SQLite has no call that takes pages. So this module writes the write-ahead log and its index itself, as
https://sqlite.org/walformat.html describes them. SQLite does the checkpoints. Nothing is synced: the file is a cache.

Other programs must not change the files. This module keeps SQLite's write lock, so their statements fail with "database
is locked". A change that goes around the lock shows in a file's size or time, or in the header of the index.
"""

from __future__ import annotations

import contextlib
import fcntl
import mmap
import os
import struct
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.shared_state import stamp_of
from dbaccessor.member.replica import wal_checksum

PAGE_BYTES: Final = 4096
_PAGE_COUNT: Final = slice(28, 32)  # In the first page.

_LOG_HEAD: Final = struct.Struct(">4I8s")  # Magic, version, page size, number of the checkpoint, salt.
# This magic means little-endian checksums.
_MAGIC = 0x377F0682
_VERSION = 3007000
_TWO_WORDS: Final = struct.Struct(">II")
_LOG_HEAD_BYTES = 32
_FRAME_BYTES = 24 + PAGE_BYTES
_SUMMED: Final = struct.Struct("<II")

# Version, count of changes, "is valid", "big-endian", page size, frames, pages, the last frame's checksum, salt.
_INDEX_HEAD: Final = struct.Struct("<I4xIBBHIIII8s")
_COMMIT_COUNT: Final = slice(8, 12)  # The count of changes, which a checkpoint leaves as it is.
_BLOCK_BYTES = 32768
_BLOCK_FRAMES = 4096
_SLOTS = 8192
_HASH_FACTOR = 383
_HEAD_WORDS: Final = 34  # The headers take the place of so many page numbers in the first block.
_WRITE_LOCK_BYTE: Final = 120
_LOCK_RANGE: Final = struct.Struct("hhqqi4x")
_LOCK_SECONDS: Final = 1.0
# A file's time is only as fine as the kernel's tick. Set back by this much, it differs after any later write.
_BACKDATE_SECONDS: Final = 2.0

_CHECKPOINT_FRAMES: Final = 1000
_CHECKPOINT_WAIT_SECONDS: Final = 0.005

Pages = Mapping[int, bytes | memoryview]


def create(path: Path, pages: Pages) -> None:
    """Write a new database from its first transactions. It appears under its name only when it is whole."""
    with (new := path.with_name("new")).open("wb") as file:
        for number, page in pages.items():
            file.seek((number - 1) * PAGE_BYTES)
            file.write(page)
        file.truncate(_count_pages(pages[1]) * PAGE_BYTES)
    new.rename(path)


class WalFile:
    """The only writer of one SQLite file.

    Its methods raise OSError and sqlite3.Error. After either, only `close` may be called.
    """

    def __init__(self, path: Path) -> None:
        self.log_bytes = 0
        self._path = path
        self._log_path = Path(f"{path}-wal")
        self._stamps: dict[Path, tuple[int, int]] = {}
        self._blocks: list[memoryview] = []
        self._checkpoint_at = _CHECKPOINT_FRAMES * _FRAME_BYTES
        with contextlib.ExitStack() as opened:
            uri = f"{path.as_uri()}?mode=rw"
            self._sqlite = library.chosen()(uri, _CHECKPOINT_WAIT_SECONDS, Guard())
            opened.callback(self._sqlite.close)
            # With writable_schema, an older SQLite than the leader's skips what it cannot parse.
            self._sqlite.query("PRAGMA writable_schema = ON")
            self._sqlite.query("PRAGMA synchronous = OFF")
            (self.pages,) = self._sqlite.query("PRAGMA page_count")[0]
            # Closing any descriptor of a file drops the locks of this process's SQLite. So these stay open.
            index_path = Path(f"{path}-shm")
            self._log = opened.enter_context(self._log_path.open("r+b", buffering=0)).fileno()
            self._index = opened.enter_context(index_path.open("r+b", buffering=0)).fileno()
            self._files = {path: path.stat(), self._log_path: os.fstat(self._log), index_path: os.fstat(self._index)}
            self._take_write_lock()
            self._note_own_write(path, self._log_path)
            if os.fstat(self._log).st_size:
                raise self._changed()
            self._opened = opened.pop_all()

    def close(self) -> None:
        self._opened.close()
        self._blocks.clear()

    def is_in_place(self) -> bool:
        """Return whether the three names still lead to these files. With a new log, a reader would miss commits."""
        try:
            return all(os.path.samestat(file, path.stat()) for path, file in self._files.items())
        except OSError:
            return False

    def check_unchanged(self) -> None:
        """Raise OSError if another program has written to one of the files."""
        if self._read_head() != self._head or any(stamp_of(path) != stamp for path, stamp in self._stamps.items()):
            raise self._changed()

    def commit(self, pages: Pages) -> None:
        self.check_unchanged()
        self.pages = _count_pages(pages[1]) if 1 in pages else self.pages
        kept = [number for number in pages if number <= self.pages]
        head = self._block(0)
        _, changes, _, _, _, frames, _, first, second, salt = _INDEX_HEAD.unpack_from(head)
        sums = first, second
        if not frames:
            salt = os.urandom(8)
            begin = _LOG_HEAD.pack(_MAGIC, _VERSION, PAGE_BYTES, 0, salt)
            sums = wal_checksum.extend(begin, 0, 0)
            self._write(0, begin + _TWO_WORDS.pack(*sums))
        for number in kept:
            begin = _TWO_WORDS.pack(number, self.pages if number == kept[-1] else 0)
            sums = wal_checksum.extend(pages[number], *wal_checksum.extend(begin, *sums))
            frame = begin + salt + _TWO_WORDS.pack(*sums) + pages[number]
            self._write(_LOG_HEAD_BYTES + frames * _FRAME_BYTES, frame)
            frames += 1
            self._add_to_index(frames, number)
        new = _INDEX_HEAD.pack(_VERSION, (changes + 1) % 2**32, 1, 0, PAGE_BYTES, frames, self.pages, *sums, salt)
        new += _SUMMED.pack(*wal_checksum.extend(new, 0, 0))
        # A reader compares the two headers in the opposite order. Only x86 keeps this order without a barrier.
        head[len(new) : 2 * len(new)] = new
        head[: len(new)] = new
        self._note_own_write(self._log_path)
        self.log_bytes = frames * _FRAME_BYTES

    def checkpoint_if_due(self) -> None:
        """Move a long log into the database. A reader of an old state prevents that, and the log then grows."""
        if self.log_bytes >= self._checkpoint_at:
            self.check_unchanged()
            # Only the truncation needs the write lock. So the pages are moved first, and the lock is free very briefly.
            self._sqlite.query("PRAGMA wal_checkpoint(PASSIVE)")
            self._set_lock(fcntl.F_UNLCK)
            is_busy, *_ = self._sqlite.query("PRAGMA wal_checkpoint(TRUNCATE)")[0]
            self._take_write_lock()
            if self._read_head()[_COMMIT_COUNT] != self._head[_COMMIT_COUNT]:
                raise self._changed()
            self._note_own_write(self._path, self._log_path)
            self.log_bytes = self.log_bytes if is_busy else 0
            self._checkpoint_at = self.log_bytes + _CHECKPOINT_FRAMES * _FRAME_BYTES

    def _note_own_write(self, *paths: Path) -> None:
        self._head = self._read_head()
        moment = time.time() - _BACKDATE_SECONDS
        for path in paths:
            os.utime(path, (moment, moment))
            self._stamps[path] = stamp_of(path)

    def _read_head(self) -> bytes:
        """Return both headers of the index. Reading the mapping of a truncated file would end the process."""
        return os.pread(self._index, 2 * (_INDEX_HEAD.size + _SUMMED.size), 0)

    def _changed(self) -> OSError:
        return OSError(f"another program has changed {self._path}")

    def _write(self, offset: int, data: bytes) -> None:
        if os.pwrite(self._log, data, offset) < len(data):
            raise OSError("the disk is full")

    def _add_to_index(self, frame: int, number: int) -> None:
        part, word = divmod(frame - 1 + _HEAD_WORDS, _BLOCK_FRAMES)
        block = self._block(part)
        skipped = 0 if part else _HEAD_WORDS
        if word == skipped:
            block[4 * skipped :] = bytes(_BLOCK_BYTES - 4 * skipped)
        block.cast("I")[word] = number
        slots = block[4 * _BLOCK_FRAMES :].cast("H")
        slot = number * _HASH_FACTOR % _SLOTS
        while slots[slot]:
            slot = (slot + 1) % _SLOTS
        slots[slot] = word - skipped + 1

    def _block(self, part: int) -> memoryview:
        while len(self._blocks) <= part:
            offset = len(self._blocks) * _BLOCK_BYTES
            os.posix_fallocate(self._index, offset, _BLOCK_BYTES)  # On a full disk, a store would end the process.
            self._blocks.append(memoryview(mmap.mmap(self._index, _BLOCK_BYTES, offset=offset)))
        return self._blocks[part]

    def _take_write_lock(self) -> None:
        """Take SQLite's write lock. A reader that finds a half-written header may hold it briefly, so wait for it."""
        deadline = time.monotonic() + _LOCK_SECONDS
        while True:
            try:
                self._set_lock(fcntl.F_WRLCK)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_LOCK_SECONDS / 1000)

    def _set_lock(self, kind: int) -> None:
        fcntl.fcntl(self._index, fcntl.F_OFD_SETLK, _LOCK_RANGE.pack(kind, os.SEEK_SET, _WRITE_LOCK_BYTE, 1, 0))


def _count_pages(first_page: bytes | memoryview) -> int:
    return int.from_bytes(first_page[_PAGE_COUNT]) or 1  # libdqlite marks a deleted database with 0.
