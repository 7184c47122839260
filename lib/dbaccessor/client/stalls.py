"""Adds the cause to the error of a call that has timed out behind stalled commits, or behind a write lock."""

from __future__ import annotations

import re
from typing import Final, Protocol

from dbaccessor import errors

_PREFIX: Final = "; the cluster's commits have stalled for"
_FIND_HOLDER: Final = "; if a program is holding the write lock, `dbaccessor status` or `hactl status` names it"
# The messages of the leader's queue, of a request for the lock that has timed out, and of a `Database`'s own queue.
_LOCK_WAIT: Final = re.compile("database is locked|write lock was not granted|other transactions on")


class Source(Protocol):
    @property
    def stalled_seconds(self) -> int:
        """Return how long commits have been stalled, or 0 if no stall is known."""


def annotate(error: BaseException, source: Source) -> None:
    """Append any known stall, or where to find a lock's holder. The error keeps its class, code and original text."""
    if not isinstance(error, (*errors.LATER, errors.Indefinite)) or _PREFIX in str(error):
        return
    if seconds := source.stalled_seconds:
        error.args = (f"{error}{_PREFIX} {seconds} s: see its status",)
    elif error.code != errors.BUSY_SNAPSHOT and _LOCK_WAIT.search(str(error)) and _FIND_HOLDER not in str(error):
        error.args = (f"{error}{_FIND_HOLDER}",)
