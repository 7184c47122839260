"""Finds out whether the machine has rebooted since the node was last allowed to start.

The start permit is an empty file below /run, which every boot empties. A charm hook creates it, and so does this module
once the node runs. `dbaccessor.member.policy.after_reboot` decides what a node without a permit waits for.
"""

from __future__ import annotations

import logging
from pathlib import Path

log = logging.getLogger(__name__)


class StartPermit:
    """Tracks whether the node may start after a reboot. If `file` is None (there is no charm), it always may."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self.given = file is None

    def poll(self, *, running: bool) -> None:
        """Update `given`."""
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
