"""How soon another controller takes over a dead holder's lease, at every setting, in simulated time.

The tests check the promised bound to the millisecond: they do not depend on the load of the machine.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Iterator

import pytest

from controller.leases import Denied, Key, Manager
from controller.leases import timing as timings
from controller.leases.clock import Clock
from controller.leases.takeovers import BOUNDS, Takeovers
from controller.leases.timing import Timing
from dbaccessor import errors
from dbaccessor.state.identity import Epoch
from fakes import jumping_loop
from fakes.lease_table import MemoryStore, Table

KEY = Key("singular-controller", "m", "m")
LATENCIES_MS = (5, 60, 61, 100)
ANSWER_SECONDS = 0.001


def durations(timing: Timing) -> list[float]:
    return sorted({timing.shortest_seconds, 2.0, timing.duration_seconds, 15.0, 60.0})


SETTINGS = [
    pytest.param(latency, seconds, id=f"{latency} ms, {seconds:g} s")
    for latency in LATENCIES_MS
    for seconds in durations(timings.for_latency(latency))
    if seconds >= timings.for_latency(latency).shortest_seconds
]


class One:
    """A manager that waits for the lease and claims it, as a flag does, until it is told to stop."""

    def __init__(self, table: Table, holder: str, timing: Timing, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        self.store = MemoryStore(table, ANSWER_SECONDS)
        clock = Clock(lambda: 1000 + loop.time(), lambda: 50 + loop.time(), lambda: 1.7e9)
        self.manager = Manager(self.store, holder, lambda: Epoch(0, ""), timing=timing, clock=clock)
        self.seconds = seconds
        self.holds = asyncio.Event()
        self.tasks = [loop.create_task(self.manager.run()), loop.create_task(self._want())]

    async def _want(self) -> None:
        while True:
            await self.manager.wait_until_free(KEY)
            with contextlib.suppress(Denied, errors.NotReady):
                mine = await self.manager.claim(KEY, self.seconds)
                self.holds.set()
                await mine.lost()
                self.holds.clear()

    def kill(self) -> None:
        """Stop as kill -9 does, without releasing the lease."""
        self.store.cut = True
        for task in self.tasks:
            task.cancel()


@contextlib.contextmanager
def several(timing: Timing, seconds: float) -> Iterator[list[One]]:
    table = Table()
    ones = [One(table, str(n), timing, seconds) for n in range(3)]
    try:
        yield ones
    finally:
        for one in ones:
            one.kill()


async def until_held(ones: list[One], limit_seconds: float) -> One:
    waiting = {asyncio.create_task(one.holds.wait()): one for one in ones}
    done, pending = await asyncio.wait(waiting, timeout=limit_seconds, return_when=asyncio.FIRST_COMPLETED)
    for task in pending:
        task.cancel()
    assert done, f"no controller holds the lease within {limit_seconds:g} s"
    return waiting[done.pop()]


def now() -> float:
    return asyncio.get_running_loop().time()


@pytest.mark.properties
@pytest.mark.parametrize(("latency_ms", "seconds"), SETTINGS)
def test_takeover_after_a_kill_within_duration_and_one_poll(latency_ms: int, seconds: float, tries: int):
    timing = timings.for_latency(latency_ms)

    async def story(phase: float) -> None:
        with several(timing, seconds) as ones:
            first = await until_held(ones, 5)
            await asyncio.sleep(2 * timing.renew_seconds(seconds) + phase)
            first.kill()
            killed = now()
            other = await until_held([one for one in ones if one is not first], 2 * seconds + 5)
            took = now() - killed
            assert seconds - timing.renew_seconds(seconds) - 0.1 < took <= seconds + timing.poll_seconds + 0.01
            counted = other.manager.report()["take-overs"]
            assert counted["count"] == 1
            assert seconds <= counted["total-seconds"] <= seconds + timing.poll_seconds

    rng = random.Random(f"{latency_ms} {seconds}")
    for _ in range(tries // 40):
        jumping_loop.run(story(rng.uniform(0, timing.renew_seconds(seconds))))


@pytest.mark.properties
@pytest.mark.parametrize("silent", [False, True], ids=["refusing", "silent"])
@pytest.mark.parametrize("latency_ms", LATENCIES_MS)
def test_takeover_with_a_dead_leader_within_duration_and_failover(latency_ms: int, silent: bool, tries: int):
    timing = timings.for_latency(latency_ms)
    seconds = timing.duration_seconds

    async def story(phase: float) -> None:
        with several(timing, seconds) as ones:
            first = await until_held(ones, 5)
            await asyncio.sleep(2 * timing.renew_seconds(seconds) + phase)
            others = [one for one in ones if one is not first]
            # The worst moment: right after a renewal, which no other controller has seen yet.
            table = first.store.table
            before = len(table.beats)
            while len(table.beats) == before:
                await asyncio.sleep(ANSWER_SECONDS)
            first.kill()
            killed = now()
            for one in others:
                if silent:  # What was asked of the one that is gone hangs, also when there is another leader.
                    one.store.silent_until = killed + timing.failover_seconds
                else:  # No request is answered before there is another leader.
                    one.store.seconds = timing.failover_seconds
            await asyncio.sleep(timing.failover_seconds)
            for one in others:
                one.store.seconds = ANSWER_SECONDS
            await until_held(others, 2 * seconds + 5)
            assert now() - killed <= seconds + 0.4 + timing.failover_seconds

    rng = random.Random(latency_ms)
    for _ in range(tries // 40):
        jumping_loop.run(story(rng.uniform(0, timing.renew_seconds(seconds))))


@pytest.mark.parametrize("latency_ms", LATENCIES_MS)
def test_takeover_after_a_clean_stop_within_one_poll(latency_ms: int):
    timing = timings.for_latency(latency_ms)

    async def story() -> None:
        with several(timing, timing.duration_seconds) as ones:
            first = await until_held(ones, 5)
            await asyncio.sleep(3.33)
            told = now()
            for task in first.tasks:
                task.cancel()
            other = await until_held([one for one in ones if one is not first], 10)
            assert now() - told <= timing.poll_seconds + 10 * ANSWER_SECONDS < 1
            assert other.manager.report()["take-overs"]["count"] == 0, "a released lease is not a take-over"

    jumping_loop.run(story())


@pytest.mark.properties
@pytest.mark.parametrize("latency_ms", LATENCIES_MS)
def test_lost_answers_extend_the_lease_by_one_renewal_only(latency_ms: int, tries: int):
    """The holder's requests arrive, but no answer returns. Only the first one matches the row.

    So the lease lasts one renewal longer than after a full cut, and never two.
    """
    timing = timings.for_latency(latency_ms)
    seconds = timing.duration_seconds

    async def story(phase: float) -> None:
        with several(timing, seconds) as ones:
            first = await until_held(ones, 5)
            await asyncio.sleep(2 * timing.renew_seconds(seconds) + phase)
            before = first.manager.held(KEY)
            assert before is not None
            first.store.deaf = True
            cut, table = now(), first.store.table
            changes, beats = len(table.history), len(table.beats)
            other = await until_held([one for one in ones if one is not first], 3 * seconds + 5)
            took = now() - cut
            assert took <= seconds + timing.renew_seconds(seconds) + timing.poll_seconds + 0.01
            assert before.why_over, "the former holder had stopped before"
            # It may have freed the lease that it had lost.
            assert [row.holder for row in table.history[changes:] if row.holder] == [other.manager.holder]
            assert [beat.incarnation for beat in table.beats[beats:]].count(first.manager.incarnation) == 1

    rng = random.Random(latency_ms)
    for _ in range(tries // 40):
        jumping_loop.run(story(rng.uniform(0, timing.renew_seconds(seconds))))


def test_takeovers_are_counted_in_duration_buckets():
    takeovers = Takeovers()
    takeovers.add(5.1)
    takeovers.add(7.5)

    told = takeovers.report()

    assert (told["count"], told["total-seconds"]) == (2, 12.6)
    assert [told["within"][bound] for bound in ("5.0", "5.25", "7.0", "8.0", "3600.0")] == [0, 1, 1, 2, 2]
    assert list(BOUNDS) == sorted(BOUNDS)
