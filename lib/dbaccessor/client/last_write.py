"""Records when this process last wrote on any connection. No local read may be older (`local_reads.freshness`)."""

from __future__ import annotations

import functools
import math
import operator
import time

# Unlike `time.monotonic`, this clock advances while the machine is suspended, and programs' tests do not freeze it.
now = functools.partial(time.clock_gettime, time.CLOCK_BOOTTIME)

_ended_at = [-math.inf]


def ended_at() -> float:
    return _ended_at[0]


def note() -> None:
    """Record that a write has finished, whatever its outcome."""
    # A single call into C reads the clock and stores the time, so no other thread can overwrite it with an earlier one.
    _ended_at[:] = map(operator.call, [now])
