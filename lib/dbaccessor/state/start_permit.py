"""Finds out whether the machine has rebooted since the node was last allowed to start.

The start permit is an empty file below /run, which every boot empties. A charm hook creates it, and so does this module
once the node runs. `dbaccessor.member.policy.after_reboot` decides what a node without a permit waits for.
"""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from dbaccessor.dqlite.raft import membership
from dbaccessor.state.identity import Identity

log = logging.getLogger(__name__)


class StartPermit:
    """Tracks whether the node may start after a reboot. If `file` is None (there is no charm), it always may."""

    def __init__(self, file: Path | None, data_dir: Path) -> None:
        self._file = file
        self._data_dir = data_dir
        self._read_for: Identity | None = None
        self.given = file is None
        # The members listed in the stopped node's raft log. Read only while `given` is False.
        self.logged_members: tuple[str, ...] = ()

    async def poll(self, identity: Identity | None, *, running: bool) -> None:
        """Update `given` and `logged_members`. Raises OSError if the log cannot be read."""
        if self.given or self._file is None:
            return
        if running:
            self.given = True
            try:
                self._file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                self._file.touch(mode=0o600)
            except OSError as error:
                log.warning(
                    "could not create %s, so the next process must ask all members again: %s", self._file, error
                )
        elif self._file.exists():
            self.given = True
        elif identity != self._read_for:
            # Read the log only once for each identity, because it does not change while the node is stopped.
            self.logged_members = await asyncio.to_thread(membership.names, self._data_dir)
            self._read_for = identity
