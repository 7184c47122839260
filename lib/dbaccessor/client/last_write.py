"""When this process has last written, through any connection. No local read may be older (`local_reads.freshness`)."""

from __future__ import annotations

import functools
import math
import operator
import time

# Unlike `time.monotonic`, this clock goes on while the machine sleeps, and tests of programs do not freeze it.
now = functools.partial(time.clock_gettime, time.CLOCK_BOOTTIME)

_ended_at = [-math.inf]


def ended_at() -> float:
    return _ended_at[0]


def note() -> None:
    """Call this when a write has ended, with any outcome."""
    # One call into C reads the clock and stores the time. So no other thread can put an earlier time over it.
    _ended_at[:] = map(operator.call, [now])
