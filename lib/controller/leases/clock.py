"""The clocks that leases use. No decision depends on the wall clock, because it can be adjusted.

A lease's holder uses a clock that also runs while the machine is suspended. An observer, which waits for the lease to
expire, uses a clock that does not. So a holder stops early rather than late, and an observer takes over late rather
than early.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass


def _boottime() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True)
class Clock:
    """Clocks that return seconds: `boottime` for holders, `monotonic` for observers, and `wall` only for reports."""

    boottime: Callable[[], float] = _boottime
    monotonic: Callable[[], float] = time.monotonic
    wall: Callable[[], float] = time.time
