"""Adds the cause to the error of a call that has timed out behind stalled commits, or behind a write lock."""

from __future__ import annotations

from typing import Final, Protocol

from dbaccessor import errors

FIND_HOLDER: Final = "; if a program is holding the write lock, `dbaccessor status` or `hactl status` names it"


class Source(Protocol):
    @property
    def stalled_seconds(self) -> int:
        """Return how long commits have been stalled, or 0 if no stall is known."""


def annotate(error: BaseException, source: Source) -> None:
    """Append any known stall, or where to find a lock's holder. The error keeps its class, code and original text."""
    if not isinstance(error, (*errors.LATER, errors.Indefinite)):
        return
    if error.is_annotated or getattr(error.__cause__, "is_annotated", False):  # A message usually quotes its cause.
        error.is_annotated = True
    elif (seconds := source.stalled_seconds) or (error.code == errors.BUSY and FIND_HOLDER not in str(error)):
        hint = f"; the cluster's commits have stalled for {seconds} s: see its status" if seconds else FIND_HOLDER
        error.args = (f"{error}{hint}",)
        error.is_annotated = True
