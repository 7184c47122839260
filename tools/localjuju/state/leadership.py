"""Decides which unit leads an application. A lease outlives its holder, as in Juju. Pure: the caller passes time."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass
class Lease:
    """A lease. The holder keeps it while its agent lives, and for `lease_seconds` after that."""

    lease_seconds: float
    holder: str | None = None
    seen: float = 0.0

    def tick(self, now: float, living: Iterable[str]) -> bool:
        """Renew, expire or grant the lease. Return whether the holder has changed.

        `living` are the units whose agents live, the best candidate first.
        """
        candidates = list(living)
        if self.holder in candidates:
            self.seen = now
            return False
        if self.holder is not None and now - self.seen < self.lease_seconds:
            return False
        before = self.holder
        self.holder = candidates[0] if candidates else None
        self.seen = now
        return before != self.holder

    def revoke(self, unit: str) -> None:
        """End the lease at once, because this unit has left in order."""
        if self.holder == unit:
            self.holder = None
