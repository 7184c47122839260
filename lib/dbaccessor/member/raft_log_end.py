"""Finds the end of this node's raft log, so that other controllers can compare it with theirs.

The end can be trusted only while the log is not changing, so this module waits until the node has been leaderless or
stopped for `Timing.hold_seconds`. A stopped node's log is then read once, in full, to detect any damage that could hide
later entries. A failed read is retried.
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
    """Where a log ends, if known.

    `empty` means that the node has no log entries and no vote. `damage` describes any damage that was found.
    """

    last: LastEntry = NO_ENTRY
    empty: bool = False
    damage: str = ""


UNKNOWN: Final = End()


class LogEnd:
    """Tracks the end of the raft log in `directory`. Use it on a single event loop."""

    def __init__(self, directory: Path) -> None:
        self._loop = asyncio.get_running_loop()
        self._directory = directory
        self._end = UNKNOWN
        # The identity that `_end` applies to, and whether the node was running at the time.
        self._node_state: tuple[Identity | None, bool] = (None, False)
        self._waiting_since = self._loop.time()
        self._has_read_log = False
        self._last_error = ""

    def of(self, identity: Identity | None, *, running: bool) -> End:
        """Return the last result, or UNKNOWN if the identity has changed or the node has started or stopped since."""
        return self._end if (identity, running) == self._node_state else UNKNOWN

    async def poll(
        self,
        identity: Identity | None,
        role: str,
        *,
        silent_seconds: float | None,
        hold_seconds: float,
        closed: int = 0,
    ) -> None:
        """Update the result once the node has been leaderless or stopped for `hold_seconds`. Raises OSError.

        Do not start the node during this call. `silent_seconds` is how long the node has had no leader, or None if it
        is stopped. For `closed`, see `disk_log.read`.
        """
        running = silent_seconds is not None
        if (identity, running) != self._node_state:
            self._node_state = (identity, running)
            self._end = UNKNOWN
            self._waiting_since = self._loop.time()
            self._has_read_log = False
        if silent_seconds is not None:
            # Reading the log's segment files on every call would be too expensive, so wait for `hold_seconds` first.
            is_leaderless = silent_seconds >= hold_seconds
            self._end = _end(disk_log.last_entry_on_disk(self._directory), role) if is_leaderless else UNKNOWN
        elif (
            identity is not None and not self._has_read_log and self._loop.time() - self._waiting_since >= hold_seconds
        ):
            try:
                disk_end = await asyncio.to_thread(disk_log.read, self._directory, closed)
            except OSError as error:
                if str(error) != self._last_error:
                    log.warning("cannot find the end of the log: %s; retrying", error)
                self._last_error = str(error)
                self._waiting_since = self._loop.time()
                return
            self._end = _end(LastEntry(disk_end.term, disk_end.index), role)
            self._has_read_log = True
            if not disk_end.complete:
                log.warning("cannot find the end of the log: %s", disk_end.damage)
                self._end = End(damage=disk_end.damage)


def _end(last: LastEntry | None, role: str) -> End:
    if last is None:
        return UNKNOWN
    # Never report a voter's log as empty: the voter may have acknowledged entries before its files were deleted.
    return End(last, last == NO_ENTRY and role != "voter")
