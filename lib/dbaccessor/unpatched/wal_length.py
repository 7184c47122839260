"""Reads how long the write-ahead logs of this process's own node are, without asking the node.

From 1.18.2 on, libdqlite keeps SQLite's wal-index of each database in a memory file of this process, `dqlite-shm`. The
file begins with two copies of SQLite's documented header (walformat.html), in the machine's byte order. One word of the
header is the length of the log in frames. Reading this word takes no lock. The length is unknown on a follower, which
does not update the header, and with an older library, which keeps the index on its heap.

Versions: from 1.18.2 on
Test: tests/unit/dbaccessor/unpatched/test_wal_length.py
Remove when: `wal_watch` is gone
"""

from __future__ import annotations

import contextlib
import os
import struct
import time
from collections.abc import Iterable, Mapping

_DESCRIPTORS = "/proc/self/fd"
_FILE = "/memfd:dqlite-shm"
_VERSION = 3007000
# One copy of the wal-index header. Only iVersion and mxFrame (the log's length in frames) are unpacked.
_HEADER = struct.Struct("=I12xI28x")
# The time between two listings of the memory files. A listing takes a system call for each descriptor, and there can be
# thousands. Between two listings, only the logs whose length has changed recently are read.
_LIST_SECONDS = 5.0


class WalIndexes:
    """Finds the memory files that hold this process's wal-indexes, and reads the lengths of the logs from them.

    `files` maps each file's descriptor to its device and inode. A new listing replaces this dict and never modifies it.
    """

    def __init__(self) -> None:
        self.files: Mapping[int, tuple[int, int]] = {}
        self._listed_at = float("-inf")
        self._lengths: dict[int, int | None] = {}  # The length of each log at the last listing, by descriptor.
        self._in_use: tuple[int, ...] = ()  # The logs whose length changed between the last two listings.
        self._longest_idle: int | None = None  # The greatest length among the logs that did not change.

    def frames(self) -> int | None:
        """Return the length of the longest log in frames, None if no log can be read."""
        now = time.monotonic()
        longest = _longest([self._longest_idle, *self._read(self._in_use).values()])
        if now - self._listed_at < _LIST_SECONDS and longest is not None:
            return longest
        # Listing the files needs a free descriptor. Without one, the previous list stays in use.
        with contextlib.suppress(OSError):
            self._list(now)
        lengths = self._read(self.files)
        self._in_use = tuple(fd for fd, length in lengths.items() if length != self._lengths.get(fd))
        self._longest_idle = _longest(length for fd, length in lengths.items() if length == self._lengths.get(fd))
        self._lengths = lengths
        return _longest(lengths.values())

    def _list(self, now: float) -> None:
        self._listed_at = now
        files = {}
        # os is used here because Path takes several times as long.
        for name in os.listdir(_DESCRIPTORS):  # noqa: PTH208
            with contextlib.suppress(OSError):
                fd = int(name)
                is_known = fd in self.files and self.files[fd] == _identity(fd)
                if is_known or os.readlink(f"{_DESCRIPTORS}/{name}").startswith(_FILE):  # noqa: PTH115
                    files[fd] = self.files[fd] if is_known else _identity(fd)
        self.files = files

    def _read(self, descriptors: Iterable[int]) -> dict[int, int | None]:
        return {fd: _frames(fd, self.files[fd]) for fd in descriptors if fd in self.files}


def _identity(fd: int) -> tuple[int, int]:
    status = os.fstat(fd)
    return status.st_dev, status.st_ino


def _longest(lengths: Iterable[int | None]) -> int | None:
    return max((length for length in lengths if length is not None), default=None)


def _frames(fd: int, identity: tuple[int, int]) -> int | None:
    """Return the length of one log in frames.

    Return None if the descriptor belongs to another file by now, or if the header is not valid at this moment.
    """
    try:
        if _identity(fd) != identity:
            return None
        headers = os.pread(fd, 2 * _HEADER.size, 0)
    except OSError:
        return None
    if len(headers) < 2 * _HEADER.size or headers[: _HEADER.size] != headers[_HEADER.size :]:
        return None
    version, frames = _HEADER.unpack(headers[: _HEADER.size])
    return int(frames) if version == _VERSION else None
