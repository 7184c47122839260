"""Adds the cause to the error of a call that has timed out behind stalled commits."""

from __future__ import annotations

from typing import Final, Protocol

from dbaccessor import errors

_PREFIX: Final = "; the cluster's commits have stalled for"


class Source(Protocol):
    @property
    def stalled_seconds(self) -> int:
        """Return how long commits have been stalled, or 0 if no stall is known."""


def annotate(error: BaseException, source: Source) -> None:
    """Append any known stall to the message. The error keeps its class, its code and its original text."""
    if not isinstance(error, (*errors.LATER, errors.Indefinite)) or _PREFIX in str(error):
        return
    if seconds := source.stalled_seconds:
        error.args = (f"{error}{_PREFIX} {seconds} s: see its status",)
