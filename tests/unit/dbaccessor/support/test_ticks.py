"""Shared ticks for periodic work."""

from __future__ import annotations

import asyncio

from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.support import ticks

PERIODS = st.sampled_from([0.25, 0.5, 1.0, 2.0])


@given(st.floats(0, 1e8), PERIODS)
def test_following_tick_is_a_multiple_and_neither_too_near_nor_too_far(now: float, seconds: float):
    tick = ticks.following(now, seconds)
    assert tick % seconds == 0
    assert 0.09 * seconds < tick - now < 1.11 * seconds


@given(st.floats(0, 1e8))
def test_ticks_of_a_long_period_coincide_with_a_short_one(now: float):
    assert ticks.following(ticks.following(now, 2.0) - 0.2, 0.25) == ticks.following(now, 2.0)


def test_two_loops_wake_on_the_same_tick():
    async def woken(after: float) -> float:
        await asyncio.sleep(after)
        await ticks.next_tick(0.1)
        return asyncio.get_running_loop().time() // 0.1

    async def both() -> set[float]:
        return set(await asyncio.gather(woken(0), woken(0.001)))

    # Once in a hundred times a tick falls between the two.
    assert any(len(asyncio.run(both())) == 1 for _ in range(5))
