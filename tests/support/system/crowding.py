"""Estimates how much the machine's current load slows work down, for tests that have a time limit."""

import os

from demo import pace


def stretch() -> float:
    """Return a slowdown factor of at least 1. `pace.slowness` alone does not account for load from other tests."""
    return max(1.0, os.getloadavg()[0] / len(os.sched_getaffinity(0))) * pace.slowness()
