"""Tracks the pending requests to advance the replica. Performs no I/O.

The other voters may commit an entry before it reaches this member. A program that asks for such an entry gets it sooner
by waiting a moment than by going to the leader.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from dbaccessor.member.replica.offer_server import ReaderMessage

MAX_WAIT_SECONDS = 0.005
RETRY_SECONDS: Final = 0.001


class _PendingRequest(NamedTuple):
    request: ReaderMessage
    term: int
    log_index: int
    deadline: float


class WaitingRequests:
    """Holds each request until the replica has reached its index, for at most MAX_WAIT_SECONDS."""

    def __init__(self) -> None:
        self._waiting: list[_PendingRequest] = []
        # A request timed out waiting for this index. Until the replica has it, this member lags, and no request waits.
        self._missed_index = 0

    def add(self, request: ReaderMessage, *, term: int, index: int, now: float) -> None:
        self._waiting.append(_PendingRequest(request, term, index, deadline=now + MAX_WAIT_SECONDS))

    def oldest_target(self) -> tuple[int, int] | None:
        """Return the term and the index for which the oldest request waits, or None if no request waits."""
        return (self._waiting[0].term, self._waiting[0].log_index) if self._waiting else None

    def take_due(self, position: int, now: float) -> list[ReaderMessage]:
        """Remove and return the requests that must be answered now that the replica is at `position`."""
        is_lagging = position < self._missed_index
        due = []
        remaining = []
        for waiting in self._waiting:
            if waiting.log_index <= position or is_lagging:
                due.append(waiting.request)
            elif waiting.deadline <= now:
                due.append(waiting.request)
                self._missed_index = waiting.log_index
            else:
                remaining.append(waiting)
        self._waiting = remaining
        return due
