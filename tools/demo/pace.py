"""Measures the present speed of this machine's processor, by repeating a fixed piece of work.

A virtual processor shares its core with other machines. Now and then it has half of its speed for some seconds. This is
not steal, so `bench.steal` does not see it: everything just takes longer.
"""

from __future__ import annotations

import statistics
import time

_ADDITIONS = 20_000
# The usual time on a processor of 3 GHz or more.
_USUAL_MS = 0.5


def work_ms(seconds: float = 0.2) -> float:
    """Return the median time of the piece of work, in milliseconds."""
    taken: list[float] = []
    end = time.perf_counter() + seconds
    while (start := time.perf_counter()) < end or not taken:
        total = 0
        for number in range(_ADDITIONS):
            total += number
        taken.append(time.perf_counter() - start)
    return round(statistics.median(taken) * 1000, 3)


def slowness() -> float:
    """Return how much slower this machine is at the moment than usual, as a factor of at least 1."""
    return max(1.0, work_ms() / _USUAL_MS)
