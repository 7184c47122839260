"""Decides how many shared writes a process may have on their way to one database. No I/O.

Each of them needs a connection, and the leader limits those. So a connection that is opened while another write is on
its way is an *extra* one. The leader refuses it once half of the limit is in use, and the writes then take turns.
"""

from __future__ import annotations

import time
from typing import Final

from dbaccessor import errors

MAX_WRITES: Final = 8
# An extra connection is given up after this time, because other processes may need its place by then.
EXTRA_CONNECTION_SECONDS = 5.0
_PAUSE_AFTER_REFUSAL_SECONDS: Final = 10.0


class ExtraConnectionRefused(errors.NotReady):
    """The write must wait for the connection of the write before it. This error never reaches a program."""


class WriteWindow:
    """Any thread may call the methods."""

    def __init__(self) -> None:
        self._narrow_until = 0.0

    def size(self) -> int:
        return 1 if time.monotonic() < self._narrow_until else MAX_WRITES

    def narrow(self, seconds: float = _PAUSE_AFTER_REFUSAL_SECONDS) -> None:
        """Permit only one write at a time for so long."""
        self._narrow_until = max(self._narrow_until, time.monotonic() + seconds)
