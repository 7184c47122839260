"""Makes the kernel write a new snapshot to the disk early.

The library flushes a snapshot only when it is complete, which blocks all writes. `dbaccessor.dqlite.node` also chooses
the interval between snapshots when a node starts: 1,024 transactions up to 128 MB of data, and 6,144 for 1 GB. It adds
up to 25 % at random, so that the members do not all write a snapshot at once.

Versions: seen with 1.18.7
Test: tests/unit/dbaccessor/dqlite/test_snapshotwriting.py
Remove when: the library syncs a snapshot in parts while it writes it
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path
from typing import Final

from dbaccessor import files, ticks

_POLL_SECONDS = 0.5
_WRITE_SECONDS = 0.1
# Until a snapshot is complete, the name of its file begins with this.
_UNFINISHED: Final = "tmp-"
_LARGE_BYTES: Final = 8 << 20


class SnapshotWriting:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            while growing := self._growing():
                await asyncio.to_thread(_begin_writing, growing)
                await asyncio.sleep(_WRITE_SECONDS)

    def _growing(self) -> list[str]:
        """Return the paths of the large snapshots that the node is writing."""
        try:
            with os.scandir(self._directory) as entries:
                return [e.path for e in entries if e.name.startswith(_UNFINISHED) and e.stat().st_size > _LARGE_BYTES]
        except OSError:
            return []  # The node has just renamed or deleted a file, or there is no directory yet.


def _begin_writing(paths: list[str]) -> None:
    for path in paths:
        with contextlib.suppress(OSError), Path(path).open("rb", buffering=0) as file:
            files.begin_writing(file.fileno())
