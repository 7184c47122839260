"""Decides how many shared writes a process may have in flight to one database. No I/O.

Each write needs a connection, and the leader limits connections. One that is opened while another write is in flight is
an *extra* connection. The leader rejects these once half of its limit is in use, and the writes then take turns.
"""

from __future__ import annotations

import time
from typing import Final

from dbaccessor import errors

MAX_WRITES: Final = 8
# An extra connection is closed after this long, because other processes may need its slot by then.
EXTRA_CONNECTION_SECONDS = 5.0
_PAUSE_AFTER_REFUSAL_SECONDS: Final = 10.0


class ExtraConnectionRefused(errors.NotReady):
    """The write must wait for the previous write's connection. This error never reaches a program."""


class WriteWindow:
    """The number of writes that may currently be in flight. Thread-safe."""

    def __init__(self) -> None:
        self._narrow_until = 0.0

    def size(self) -> int:
        return 1 if time.monotonic() < self._narrow_until else MAX_WRITES

    def narrow(self, seconds: float = _PAUSE_AFTER_REFUSAL_SECONDS) -> None:
        """Allow only one write at a time for the next `seconds`."""
        self._narrow_until = max(self._narrow_until, time.monotonic() + seconds)
