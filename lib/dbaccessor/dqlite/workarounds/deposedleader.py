"""Tells whether the databases of a deposed leader could hold a transaction that raft has dropped.

If the write-ahead log has 1,000 frames when a node loses leadership, libdqlite 1.18.7 copies such a transaction into
the database (docs/decisions/20-who-led-starts-anew.md). Afterwards, the log no longer shows how long it was. So while
the node leads, this module regularly records the length of the longest log, and how many bytes this process has written
to disk. The number of bytes reveals a large transaction between two records.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/test_given_up.py
Remove when: that test passes without the restart
"""

from __future__ import annotations

import collections
import time
from collections.abc import Mapping

from dbaccessor.dqlite.workarounds.wallength import WalIndexes

# A log this long counts as a risk. A shorter one must grow by over 500 frames to reach libdqlite's bug at 1,000.
_LONG_FRAMES = 500
# Writing this much counts as a risk too. 500 more frames of 4 KiB take 2 MiB; to be safe, the limit is half of that.
_MUCH_BYTES = 1 << 20
# Keep measurements this long. That covers the tenths of a second in which a leader that lost contact steps down.
_LOOKED_AT_SECONDS = 1.5
_IO = "/proc/self/io"


class GivenUp:
    """Records the length of the write-ahead logs and the bytes written, while this process's node leads."""

    def __init__(self, indexes: WalIndexes) -> None:
        self._indexes = indexes
        # The write-ahead logs known at the last `look`, so that logs created since then can be checked separately.
        self._known: Mapping[int, tuple[int, int]] = {}
        # For each look: the time, the length of the longest log, and the bytes written by then. None means unknown.
        self._looks: collections.deque[tuple[float, int | None, int | None]] = collections.deque()

    def look(self) -> None:
        """Record the current values. Call this several times a second while the node leads."""
        now = time.monotonic()
        self._looks.append((now, self._indexes.frames(), _written_bytes()))
        self._known = self._indexes.files
        while self._looks[0][0] < now - _LOOKED_AT_SECONDS:
            self._looks.popleft()

    def may_hold_dropped_transaction(self) -> bool:
        """Return whether the databases may hold a dropped transaction. Call this after the node has lost leadership."""
        if not self._looks:
            return True
        frames = [found for _, found, _ in self._looks]
        if None in frames or max(found or 0 for found in frames) >= _LONG_FRAMES:
            return True
        try:
            if any(found is None or found >= _LONG_FRAMES for found in self._indexes.newcomers(self._known)):
                return True
        except OSError:
            return True
        before, now = self._looks[0][2], _written_bytes()
        return before is None or now is None or now - before >= _MUCH_BYTES


def _written_bytes() -> int | None:
    """Return how many bytes this process has written to disk, or None if the kernel does not say."""
    try:
        with open(_IO, encoding="ascii") as file:  # noqa: PTH123
            return next((int(line.split()[1]) for line in file if line.startswith("write_bytes:")), None)
    except OSError:
        return None
