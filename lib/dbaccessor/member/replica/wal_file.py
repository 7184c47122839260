"""Commits whole pages to a SQLite database, so that any SQLite in any process sees them as an ordinary transaction.

The Raft log contains pages, but SQLite has no function that accepts pages. So this module appends them to the
database's write-ahead log (WAL) itself, in the format of https://sqlite.org/fileformat2.html#the_write_ahead_log, and
updates the `wal_index`. Only checkpoints are left to SQLite. Nothing is synced, because the replica is a cache.

No other program may change the files. This module holds SQLite's write lock, so another program's statement fails with
"database is locked". A write that ignores the lock is detected from a file's size or modification time, or from the
index header.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import struct
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.shared_state import Stamp, stamp_of
from dbaccessor.member.replica import wal_checksum, wal_index
from dbaccessor.member.replica.wal_checksum import Checksum
from dbaccessor.member.replica.wal_index import COMMIT_COUNT_BYTES, IndexHeader, WalIndex

PAGE_BYTES: Final = 4096
FIRST_PAGE: Final = 1
_PAGE_COUNT_BYTES: Final = slice(28, 32)  # The database size field in the first page.

# The WAL begins with a header: a magic number, the version, the page size, the number of the checkpoint, the salt, and
# then the checksum of these fields.
_WAL_HEADER: Final = struct.Struct(">4I8s")
_CHECKSUM: Final = struct.Struct(">II")
_WAL_HEADER_BYTES: Final = _WAL_HEADER.size + _CHECKSUM.size
_LITTLE_ENDIAN_MAGIC: Final = 0x377F0682
_SALT_BYTES: Final = 8
# Each frame has the page's number, the size of the database if the frame ends a transaction, the salt, a checksum, and
# then the page. The checksum covers the first two fields and the page, and continues that of the previous frame.
_FRAME_START: Final = struct.Struct(">II")
_FRAME_BYTES: Final = _FRAME_START.size + _SALT_BYTES + _CHECKSUM.size + PAGE_BYTES

# The kernel updates a file's modification time only once per tick, so a foreign write right after ours could leave it
# unchanged. The time is therefore set back by this much after each of our writes.
_BACKDATE_SECONDS: Final = 2.0

_FRAMES_PER_WRITE: Final = 64  # A transaction may be hundreds of megabytes, so copy it in parts.
_CHECKPOINT_FRAMES: Final = 1000  # A checkpoint is due after this many new frames.
_CHECKPOINT_WAIT_SECONDS: Final = 0.005  # A checkpoint waits this long for readers.

# Page contents by page number.
type Pages = Mapping[int, bytes | memoryview]


def create(path: Path, pages: Pages) -> None:
    """Write a new database that consists of these pages. The file gets its name only when it is complete."""
    temporary = path.with_name("new")
    with temporary.open("wb") as file:
        for number, page in pages.items():
            file.seek((number - 1) * PAGE_BYTES)
            file.write(page)
        file.truncate(_read_page_count(pages[FIRST_PAGE]) * PAGE_BYTES)
    temporary.rename(path)


class WalFile:
    """The only writer of one SQLite database, which consists of three files: the database, its WAL and its index.

    `page_count` is the size of the database, and `wal_bytes` the size of the frames in its WAL.

    The methods raise OSError and sqlite3.Error. After either, only `close` may be called.
    """

    def __init__(self, path: Path) -> None:
        self.wal_bytes = 0
        self._path = path
        self._wal_path = Path(f"{path}-wal")
        self._checkpoint_at_bytes = _CHECKPOINT_FRAMES * _FRAME_BYTES
        # The state of the files after our last write.
        self._expected_stamps: dict[Path, Stamp] = {}
        self._expected_header = b""
        index_path = Path(f"{path}-shm")
        with contextlib.ExitStack() as resources:
            self._sqlite = library.connect(f"{path.as_uri()}?mode=rw", _CHECKPOINT_WAIT_SECONDS, Guard())
            resources.callback(self._sqlite.close)
            # With writable_schema, an older SQLite than the leader's skips what it cannot parse in the schema.
            self._sqlite.query("PRAGMA writable_schema = ON")
            self._sqlite.query("PRAGMA synchronous = OFF")
            self.page_count: int = self._sqlite.query("PRAGMA page_count")[0][0]
            # SQLite has now created the two other files. They must stay open as long as its connection, because
            # closing any descriptor of a file drops all POSIX locks that the process holds on that file.
            self._wal_descriptor = resources.enter_context(self._wal_path.open("r+b", buffering=0)).fileno()
            index_descriptor = resources.enter_context(index_path.open("r+b", buffering=0)).fileno()
            self._index = WalIndex(index_descriptor)
            self._opened_files = {
                path: path.stat(),
                self._wal_path: os.fstat(self._wal_descriptor),
                index_path: os.fstat(index_descriptor),
            }
            self._index.take_write_lock()
            self._note_own_write(path, self._wal_path)
            if os.fstat(self._wal_descriptor).st_size > 0:  # Another program has committed before we had the lock.
                raise self._foreign_write_error()
            self._resources = resources.pop_all()

    def close(self) -> None:
        self._resources.close()
        self._index.unmap()

    def is_in_place(self) -> bool:
        """Return whether the three paths still lead to the files that this object has opened.

        If the WAL was deleted, for example, a new reader would create an empty one, and miss the commits in ours.
        """
        try:
            return all(os.path.samestat(opened, path.stat()) for path, opened in self._opened_files.items())
        except OSError:
            return False

    def check_unchanged(self) -> None:
        """Raise OSError if another program has written to one of the files."""
        if self._index.read_header_bytes() != self._expected_header:
            raise self._foreign_write_error()
        for path, stamp in self._expected_stamps.items():
            if stamp_of(path) != stamp:
                raise self._foreign_write_error()

    def commit(self, pages: Pages) -> None:
        """Write these pages as one transaction."""
        self.check_unchanged()
        if FIRST_PAGE in pages:
            page_count = _read_page_count(pages[FIRST_PAGE])
            if page_count < self.page_count:  # Only a checkpoint returns the disk space after a VACUUM.
                self._checkpoint_at_bytes = 0
            self.page_count = page_count
        previous = self._index.read_header()
        if previous.frame_count == 0:
            salt = os.urandom(_SALT_BYTES)
            checksum = self._write_wal_header(salt)
        else:
            salt = previous.salt
            checksum = (previous.first_sum, previous.second_sum)
        # `pages` may merge several transactions, and the last of them may have made the database smaller.
        page_numbers = [number for number in pages if number <= self.page_count]
        frame_count = previous.frame_count
        for batch in itertools.batched(page_numbers, _FRAMES_PER_WRITE):
            offset = _WAL_HEADER_BYTES + frame_count * _FRAME_BYTES
            parts: list[bytes | memoryview] = []
            for page_number in batch:
                is_last = page_number == page_numbers[-1]
                start = _FRAME_START.pack(page_number, self.page_count if is_last else 0)
                checksum = wal_checksum.extend(checksum, start + pages[page_number])
                parts += (start, salt, _CHECKSUM.pack(*checksum), pages[page_number])
                frame_count += 1
                self._index.add_frame(frame_count, page_number)  # Readers ignore it until the header counts it.
            self._write_to_wal(offset, b"".join(parts))
        header = IndexHeader(
            version=wal_index.VERSION,
            commit_count=(previous.commit_count + 1) % 2**32,
            is_initialized=True,
            is_big_endian=False,
            page_bytes=PAGE_BYTES,
            frame_count=frame_count,
            page_count=self.page_count,
            first_sum=checksum[0],
            second_sum=checksum[1],
            salt=salt,
        )
        self._index.publish(header)
        self._note_own_write(self._wal_path)
        self.wal_bytes = frame_count * _FRAME_BYTES

    def checkpoint_if_due(self) -> None:
        if self.wal_bytes >= self._checkpoint_at_bytes:
            self.checkpoint()

    def checkpoint(self) -> None:
        """Move the pages of the WAL into the database, and empty the WAL.

        A query that still reads an older state prevents that. The WAL then keeps growing until the next attempt.
        """
        self.check_unchanged()
        # SQLite needs the write lock to empty the WAL, but not to move the pages. So the slow step comes first, and
        # the lock is released only for a moment.
        self._sqlite.query("PRAGMA wal_checkpoint(PASSIVE)")
        self._index.release_write_lock()
        is_blocked = self._sqlite.query("PRAGMA wal_checkpoint(TRUNCATE)")[0][0]
        self._index.take_write_lock()
        if self._index.read_header_bytes()[COMMIT_COUNT_BYTES] != self._expected_header[COMMIT_COUNT_BYTES]:
            raise self._foreign_write_error()
        self._note_own_write(self._path, self._wal_path)
        if not is_blocked:
            self.wal_bytes = 0
        self._checkpoint_at_bytes = self.wal_bytes + _CHECKPOINT_FRAMES * _FRAME_BYTES

    def _write_wal_header(self, salt: bytes) -> Checksum:
        """Write the header of an empty WAL. Return the checksum that its first frame continues."""
        checkpoint_number = 0
        header = _WAL_HEADER.pack(_LITTLE_ENDIAN_MAGIC, wal_index.VERSION, PAGE_BYTES, checkpoint_number, salt)
        checksum = wal_checksum.extend(wal_checksum.INITIAL, header)
        self._write_to_wal(0, header + _CHECKSUM.pack(*checksum))
        return checksum

    def _write_to_wal(self, offset: int, data: bytes) -> None:
        if os.pwrite(self._wal_descriptor, data, offset) < len(data):
            raise OSError("the disk is full")

    def _note_own_write(self, *paths: Path) -> None:
        """Record the current state of the index and of these files as the one that `check_unchanged` expects."""
        self._expected_header = self._index.read_header_bytes()
        backdated = time.time() - _BACKDATE_SECONDS
        for path in paths:
            os.utime(path, times=(backdated, backdated))
            self._expected_stamps[path] = stamp_of(path)

    def _foreign_write_error(self) -> OSError:
        return OSError(f"another program has modified {self._path}")


def _read_page_count(first_page: bytes | memoryview) -> int:
    """Return the size of a database in pages. libdqlite marks a deleted one with 0, but a file needs its first page."""
    return max(1, int.from_bytes(first_page[_PAGE_COUNT_BYTES]))
