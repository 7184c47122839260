"""How much longer work takes on this machine now, for tests that have a time limit."""

import os

from demo import pace


def stretch() -> float:
    """Return a factor of at least 1. `pace.slowness` alone does not see the time that other tests take."""
    return max(1.0, os.getloadavg()[0] / len(os.sched_getaffinity(0))) * pace.slowness()
