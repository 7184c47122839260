"""Tracks the leases that this process holds and which of its heartbeats have committed. Uses no clock and no I/O.

A lease's duration is measured from the moment this process sent its latest committed heartbeat. Every heartbeat writes
a different number to the process's heartbeat row, so the row identifies the one that committed even if responses were
lost.
"""

from __future__ import annotations

from dataclasses import dataclass

from controller.leases.responsible import Responsibility
from controller.leases.store import Row


@dataclass(frozen=True)
class Attempt:
    """The row that was sent to claim a lease, and the time just before sending it, on the holder's clock."""

    row: Row
    sent: float


@dataclass(frozen=True)
class HeldLease:
    """A lease that this process holds. `number` counts the claims that this process made before this one."""

    row: Row
    responsibility: Responsibility
    number: int


class HeartbeatCounter:
    """Numbers this process's heartbeats. `beats` is the heartbeat number that the database last returned."""

    def __init__(self) -> None:
        self.beats = 0
        self._last = 0
        self._attempts: dict[int, float] = {}

    def attempt(self, now: float) -> int:
        """Return the number for a heartbeat that is sent at `now`. This process uses each number only once."""
        self._last += 1
        self._attempts[self._last] = now
        return self._last

    def acknowledge(self, beats: int) -> float | None:
        """Return the time at which heartbeat number `beats` was sent, or None if no new heartbeat has committed.

        `beats` is the number that the database has just returned. All other attempts are forgotten: a delayed heartbeat
        cannot commit now, because the row no longer has the number that it expects.
        """
        self.beats = beats
        sent = self._attempts.get(beats)
        self._attempts.clear()
        return sent
