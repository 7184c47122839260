"""Measures the current speed of this machine's CPU by timing a fixed loop.

A virtual CPU shares its core with other machines, and occasionally runs at half speed for several seconds. This is not
reported as steal time: everything just takes longer.
"""

from __future__ import annotations

import statistics
import time

_ADDITIONS = 20_000
# The typical time on a CPU of 3 GHz or more.
_USUAL_MS = 0.5


def work_ms(seconds: float = 0.2) -> float:
    """Return the median duration of the loop, in milliseconds."""
    durations: list[float] = []
    end = time.perf_counter() + seconds
    while (start := time.perf_counter()) < end or not durations:
        total = 0
        for number in range(_ADDITIONS):
            total += number
        durations.append(time.perf_counter() - start)
    return round(statistics.median(durations) * 1000, 3)


def slowness() -> float:
    """Return how much slower this machine is at the moment than usual, as a factor of at least 1."""
    return max(1.0, work_ms() / _USUAL_MS)
