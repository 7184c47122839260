"""Aligns periodic work to shared ticks, so that an idle process wakes up as rarely as possible.

A controller checks a dozen things once or a few times a second. Each separate check wakes a CPU with cold caches, and
delays any request that arrives meanwhile. Many checks on the same tick cost little more than one. Each machine counts
ticks from its own boot, so the controllers do not all query the leader at the same time.

Choose a multiple of 0.25 s as the period. Any other period adds wakeups.
"""

from __future__ import annotations

import asyncio
import contextlib

# Skip a tick that is less than this fraction of the period away, because the caller has only just done its work.
_MIN_GAP_FRACTION = 0.1


def following(now: float, seconds: float) -> float:
    """Return the next multiple of `seconds` after `now`, skipping one that is less than a tenth of `seconds` away."""
    tick = (now // seconds + 1) * seconds
    return tick if tick - now >= _MIN_GAP_FRACTION * seconds else tick + seconds


async def next_tick(seconds: float, urgent: asyncio.Event | None = None) -> None:
    """Sleep until the next multiple of `seconds` on the clock, or until `urgent` is set.

    All callers with the same period wake up at the same moment.
    """
    now = asyncio.get_running_loop().time()
    tick = following(now, seconds)
    if urgent is None:
        await asyncio.sleep(tick - now)  # Much cheaper than a timeout, which cancels the task and raises two errors.
        return
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout_at(tick):
            await urgent.wait()
