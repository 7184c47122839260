"""Starts writeback of a new snapshot early, and reports changes to the node's directory.

The library flushes a snapshot only when it is complete, which blocks all writes. `dbaccessor.dqlite.raft.snapshot_pace`
chooses the interval between snapshots.

Versions: seen with 1.18.7
Test: tests/unit/dbaccessor/dqlite/workarounds/test_snapshot_writing.py
Remove when: the library syncs a snapshot in parts while it writes it
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import file_format
from dbaccessor.support import files, ticks

_POLL_SECONDS = 0.5
_WRITE_SECONDS = 0.1
# Until a snapshot is complete, the name of its file begins with this.
_UNFINISHED: Final = "tmp-"
_LARGE_BYTES: Final = 8 << 20


class SnapshotWriting:
    """Watches `directory` for snapshots being written.

    Calls `on_change` in a thread when a file appears or disappears.
    """

    def __init__(self, directory: Path, on_change: Callable[[], None] = lambda: None) -> None:
        self._directory = directory
        self._on_change = on_change
        self._names: set[str] = set()

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            await self._report_change()
            while paths := self._list_growing_snapshots():
                await asyncio.to_thread(_begin_writing, paths)
                await asyncio.sleep(_WRITE_SECONDS)
                await self._report_change()

    async def _report_change(self) -> None:
        with contextlib.suppress(OSError):
            before, self._names = self._names, set(file_format.names(self._directory))
            if before != self._names:
                await asyncio.to_thread(self._on_change)

    def _list_growing_snapshots(self) -> list[str]:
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
