"""Holders in separate processes on a real Dqlite cluster: killed, paused or stopped, also together with the leader.

Each test ends with the same check: tokens never decrease, either across the holders' actions in time order or across
the fenced writes in commit order.
"""

from __future__ import annotations

import asyncio
import signal
import time

import pytest

from clusters.dqlite_nodes import LATENCY_MS, Processes
from controller.leases import timing as timings
from programs.lease_holder import JUMPS, Holders, play

PROMISED = timings.DURATION_SECONDS
TIMING = timings.for_latency(LATENCY_MS)
# From a process's start to its first look at the leases; these share two cores with whatever else runs.
BEGIN_SECONDS = 5.0
# For what was on its way when the cut came, and for looking.
SOON_SECONDS = 0.3


@pytest.fixture(params=[2.0, pytest.param(PROMISED, marks=pytest.mark.long)])
def seconds(request: pytest.FixtureRequest) -> float:
    """The lease duration. The takeover bound is always one second longer."""
    duration: float = request.param
    return duration


def holder(holders: Holders) -> int:
    return int(holders.acts()[-1].holder)


def bound(holders: Holders, since: float, until: float, seconds: float) -> float:
    """The promised takeover time (the duration plus one second), plus a bystander's wait for two responses.

    Claiming a lease takes two consecutive round trips: one to read the leases, and one for the claim.
    """
    return seconds + 1 + 2 * holders.bystander.longest_wait(since, until)


@pytest.mark.parametrize(
    ("count", "seconds"), [(2, PROMISED), pytest.param(5, PROMISED, marks=pytest.mark.long), (3, 2.0)]
)
def test_killed_holder_is_replaced_within_duration_plus_a_second(three: Processes, count: int, seconds: float):
    def story(holders: Holders) -> None:
        first = holder(holders)
        time.sleep(0.3 * seconds)  # It has renewed its lease by then.
        killed = time.monotonic()
        holders.kill(first)
        other = holders.wait_for_other(str(first), killed)
        limit = bound(holders, killed, other.at, seconds)
        print(f"{count} holders, {seconds:g} s: another acted after {other.at - killed:.2f} s, of {limit:.2f} s")
        assert other.at - killed <= limit

    play(three, count, story, seconds)


def test_cleanly_stopped_holder_is_replaced_within_a_second(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        first = holder(holders)
        told = time.monotonic()
        assert holders.terminate(first) == 0
        other = holders.wait_for_other(str(first), told)
        last = max(act.at for act in holders.acts() if act.holder == str(first))
        print(f"another acted {other.at - told:.2f} s after the stop, {other.at - last:.2f} s after the last act")
        assert other.at - told < 1 + holders.bystander.longest_wait(told, other.at)

    play(three, 3, story, seconds)


def test_holder_paused_past_its_duration_cannot_act_or_commit(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        first = holder(holders)
        paused = time.monotonic()
        holders.freeze(first)
        other = holders.wait_for_other(str(first), paused + 1)
        assert other.at - paused <= bound(holders, paused, other.at, seconds)
        thawed = time.monotonic()
        holders.thaw(first)
        holders.wait(
            lambda _: any(word in holders.logs() for word in ("has ended: ", "was lost: ")), "it has seen for itself"
        )
        seen = time.monotonic()
        holders.wait(lambda acts: acts[-1].at > seen + 0.5, "more acts")
        assert {act.holder for act in holders.acts() if act.at > thawed} == {other.holder}

    play(three, 2, story, seconds)


@pytest.mark.parametrize(
    ("requests", "answers"),
    [(True, True), pytest.param(True, False, marks=pytest.mark.long), (False, True)],
    ids=["both ways", "requests", "answers"],
)
def test_a_holder_that_is_cut_off_stops_before_another_acts(
    three: Processes, requests: bool, answers: bool, seconds: float
):
    def story(holders: Holders) -> None:
        first = holder(holders)
        holders.proxy(first).cut(requests=requests, answers=answers)
        cut = time.monotonic()
        other = holders.wait_for_other(str(first), cut)
        last = max(act.at for act in holders.acts() if act.holder == str(first))
        change, limit = holders.bystander.last_change_by(str(first), other.at), bound(holders, cut, other.at, seconds)
        print(
            f"it acted for {last - cut:.2f} s, its last renewal was seen after {change - cut:.2f} s, another acted"
            f" after {other.at - cut:.2f} s"
        )
        assert last < other.at <= change + limit
        # With the answers gone alone one more renewal is committed, the next one, and never a second: that compares
        # with a row which is gone.
        more = 0.0 if requests else TIMING.renew_seconds(seconds)
        assert change <= cut + more + SOON_SECONDS + limit - seconds - 1
        holders.proxy(first).heal()
        healed = time.monotonic()
        holders.wait(lambda acts: acts[-1].at > healed + seconds / 2, "the other goes on")
        assert holders.acts()[-1].token == other.token
        assert holders.children[first].poll() is None

    play(three, 3, story, seconds)


def test_the_leader_dies_while_leases_are_claimed_and_renewed(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        for _ in range(1 if seconds < PROMISED else 2):
            first = holder(holders)
            leader = asyncio.run(three.wait_for_leader())
            killed = time.monotonic()
            holders.kill(first)
            # In the midst of the claims of all others.
            time.sleep(seconds - 0.2)
            three.kill(leader)
            other = holders.wait_for_other(str(first), killed + 0.1)
            print(f"another acted after {other.at - killed:.2f} s")
            assert other.at - killed <= bound(holders, killed, other.at, seconds)
            three.start(leader)
            asyncio.run(three.wait_for_roles(3, 0))
            holders.start(first)

    play(three, 5, story, seconds)


@pytest.mark.parametrize("deaths", [1, pytest.param(5, marks=pytest.mark.long)])
def test_leader_death_costs_no_holder_its_lease(three: Processes, deaths: int):
    def story(holders: Holders) -> None:
        first = holders.acts()[-1]
        for _ in range(deaths):
            leader = asyncio.run(three.wait_for_leader())
            three.kill(leader)
            asyncio.run(three.wait_for_leader(other_than=leader))
            three.start(leader)
            asyncio.run(three.wait_for_roles(3, 0))
        now = time.monotonic()
        holders.wait(lambda acts: acts[-1].at > now + TIMING.renew_seconds(PROMISED), "it goes on")
        assert {act.token for act in holders.acts()} == {first.token}

    play(three, 3, story, PROMISED)


@pytest.mark.long
def test_wall_clock_offset_of_an_hour_does_not_affect_leases(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        # One an hour ahead, one an hour behind, while a third holds; then the third is gone.
        first = holder(holders)
        for n, offset in zip([n for n in range(3) if n != first], (3600.0, -3600.0), strict=True):
            holders.kill(n)
            holders.start(n, wall_offset=offset)
        now = time.monotonic()
        holders.wait(lambda acts: acts[-1].at > now + seconds + 1, "acts go on")
        assert {act.holder for act in holders.acts()} == {str(first)}
        killed = time.monotonic()
        holders.kill(first)
        other = holders.wait_for_other(str(first), killed)
        assert seconds / 2 < other.at - killed <= bound(holders, killed, other.at, seconds)

    play(three, 3, story, seconds)


@pytest.mark.long
def test_wall_clock_jump_affects_neither_holder_nor_waiter(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        began = holders.acts()[-1]
        first = holder(holders)
        waiting = next(n for n in range(3) if n != first)
        ahead, behind = signal.SIGUSR1, signal.SIGUSR2
        for own, others in ((ahead, behind), (behind, ahead), (behind, ahead)):
            holders.move_wall(first, own)
            holders.move_wall(waiting, others)
            moved = time.monotonic()
            # Two renewals by the one clock that was moved, and several looks by the other.
            end = moved + 2 * TIMING.renew_seconds(seconds) + TIMING.poll_seconds
            holders.wait(lambda acts, end=end: acts[-1].at > end, "acts go on")  # type: ignore[misc]
        assert {act.token for act in holders.acts()} == {began.token}
        # And once more in the midst of a take-over, on both sides of it.
        killed = time.monotonic()
        holders.kill(first)
        time.sleep(seconds / 2)
        for n, jump in zip([n for n in range(3) if n != first], JUMPS, strict=True):
            holders.move_wall(n, jump)
        other = holders.wait_for_other(str(first), killed)
        assert seconds / 2 < other.at - killed <= bound(holders, killed, other.at, seconds)

    play(three, 3, story, seconds)


def test_lease_is_claimed_again_after_all_holders_restart(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        killed = time.monotonic()
        for n in range(3):
            holders.kill(n)
        holders.start(*range(3))
        other = holders.wait_for_other(None, killed + 0.1)
        print(f"somebody acted after {other.at - killed:.2f} s")
        # What is counted again from the beginning is what the new processes themselves have seen.
        assert seconds / 2 < other.at - killed <= bound(holders, killed, other.at, seconds) + BEGIN_SECONDS

    play(three, 3, story, seconds)


@pytest.mark.long
def test_holder_and_leader_die_simultaneously(three: Processes, seconds: float):
    def story(holders: Holders) -> None:
        first = holder(holders)
        leader = asyncio.run(three.wait_for_leader())
        killed = time.monotonic()
        holders.kill(first)
        three.kill(leader)
        other = holders.wait_for_other(str(first), killed)
        print(f"another acted after {other.at - killed:.2f} s, with the leader dead too")
        assert other.at - killed <= bound(holders, killed, other.at, seconds)

    play(three, 3, story, seconds)
