"""Elects an application's leader unit. As in Juju, a lease outlives its holder. The caller supplies the time."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass
class Lease:
    """A leadership lease. The holder keeps it while its agent is alive, and for `lease_seconds` afterwards."""

    lease_seconds: float
    holder: str | None = None
    seen: float = 0.0

    def tick(self, now: float, living: Iterable[str]) -> bool:
        """Renew, expire or grant the lease. Return whether the holder has changed.

        `living` lists the units whose agents are alive, best candidate first.
        """
        candidates = list(living)
        if self.holder in candidates:
            self.seen = now
            return False
        if self.holder is not None and now - self.seen < self.lease_seconds:
            return False
        previous_holder = self.holder
        self.holder = candidates[0] if candidates else None
        self.seen = now
        return previous_holder != self.holder

    def revoke(self, unit: str) -> None:
        """Release the lease immediately if this unit holds it. Called when a unit is removed cleanly."""
        if self.holder == unit:
            self.holder = None
