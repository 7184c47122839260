"""Finds the end of this node's raft log, so that other controllers can compare it with theirs.

The end is certain only while the log does not change. So this module waits until the node has been leaderless or
stopped for `Timing.hold_seconds`. The log of a stopped node is then read once, in full, to detect any damage that could
hide later entries. After an error, the read is retried.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY, LastEntry
from dbaccessor.state.identity import Identity

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class End:
    """Where a log ends, if known. `empty`: the node has no log entry and no vote. `damage`: what is damaged."""

    last: LastEntry = NO_ENTRY
    empty: bool = False
    damage: str = ""


UNKNOWN: Final = End()


class LogEnd:
    """The end of the raft log in `directory`. Use this on one event loop."""

    def __init__(self, directory: Path) -> None:
        self._loop = asyncio.get_running_loop()
        self._directory = directory
        self._end = UNKNOWN
        # The identity for which `_end` was found, and whether the node was running then.
        self._of: tuple[Identity | None, bool] = (None, False)
        self._since = self._loop.time()
        self._read = False
        self._trouble = ""

    def of(self, identity: Identity | None, *, running: bool) -> End:
        """Return the last result, or UNKNOWN if the identity has changed, or the node was started or stopped since."""
        return self._end if (identity, running) == self._of else UNKNOWN

    async def poll(
        self,
        identity: Identity | None,
        role: str,
        *,
        silent_seconds: float | None,
        hold_seconds: float,
        closed: int = 0,
    ) -> None:
        """Find the log's end after `hold_seconds` without a leader. Do not start the node meanwhile. Raises OSError.

        `silent_seconds`: how long the node has had no leader, None if it is stopped. `closed`: see `disk_log.read`.
        """
        running = silent_seconds is not None
        if (identity, running) != self._of:
            self._of = (identity, running)
            self._end = UNKNOWN
            self._since = self._loop.time()
            self._read = False
        if silent_seconds is not None:
            # Reading the log's segment files on every call would be too expensive, so wait for `hold_seconds` first.
            leaderless = silent_seconds >= hold_seconds
            self._end = _end(disk_log.last_entry_on_disk(self._directory), role) if leaderless else UNKNOWN
        elif identity is not None and not self._read and self._loop.time() - self._since >= hold_seconds:
            try:
                found = await asyncio.to_thread(disk_log.read, self._directory, closed)
            except OSError as error:
                if str(error) != self._trouble:
                    log.warning("cannot find the end of the log: %s; retrying", error)
                self._trouble = str(error)
                self._since = self._loop.time()
                return
            self._end = _end(LastEntry(found.term, found.index), role)
            self._read = True
            if not found.complete:
                log.warning("cannot find the end of the log: %s", found.damage)
                self._end = End(damage=found.damage)


def _end(last: LastEntry | None, role: str) -> End:
    if last is None:
        return UNKNOWN
    # Never report a voter's log as empty: the voter may have acknowledged entries before its files were deleted.
    return End(last, last == NO_ENTRY and role != "voter")
