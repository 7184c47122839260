"""Records, for reports only, how long this controller took to take over expired leases.

`controller.leases.observed_state` decides when a lease may be taken over.

All times are from this controller's monotonic clock. They are measured from the receipt of the first response that
showed the holder's last renewal. The holder may have died up to one renewal interval after that renewal.
"""

from __future__ import annotations

from typing import Any, Final

# The histogram's bucket limits, in seconds. Most takeovers last about one lease duration, 5 s by default, so the
# buckets are narrow there.
BOUNDS: Final = (1.0, 2.0, 3.0, 4.0, 5.0, 5.25, 5.5, 6.0, 7.0, 8.0, 10.0, 15.0, 20.0, 30.0, 60.0, 600.0, 3600.0)


class Takeovers:
    """A fixed-size histogram of takeover durations."""

    def __init__(self) -> None:
        self._count = 0
        self._total_seconds = 0.0
        self._within = dict.fromkeys(BOUNDS, 0)

    def add(self, seconds: float) -> None:
        self._count += 1
        self._total_seconds += seconds
        for bound in BOUNDS:
            self._within[bound] += seconds <= bound

    def report(self) -> dict[str, Any]:
        """Return the count, the sum, and for each of BOUNDS how many takeovers took at most that long."""
        within = {str(bound): count for bound, count in self._within.items()}
        return {"count": self._count, "total-seconds": round(self._total_seconds, 3), "within": within}
