"""The order in which an agent dials: evenly over the controllers, with recently failed addresses last."""

from __future__ import annotations

import random
from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from controller.api import dial
from controller.api.agent import order
from controller.api.scopes import HostPort
from fakes import jumping_loop


def addresses(controller: int, count: int) -> list[HostPort]:
    return [HostPort(f"10.0.{controller}.{n}", 17070) for n in range(1, count + 1)]


UNEVEN = [addresses(0, 1), addresses(1, 2), addresses(2, 5)]
DIALS = 3000
# Chi-square with two degrees of freedom goes beyond this by chance once in a thousand seeds.
CRITICAL = 13.82


def chi_square(counted: Counter[int], controllers: int = 3) -> float:
    expected = counted.total() / controllers
    return sum((counted[c] - expected) ** 2 / expected for c in range(controllers))


def controller_of(address: HostPort) -> int:
    return int(address.host.split(".")[2])


def test_agent_dials_spread_evenly_over_controllers():
    """This covers both the order and the dial, in which every address answers equally fast."""
    rng = random.Random(20240817)

    async def connect(address: HostPort) -> HostPort:
        return address

    async def discard(_: HostPort) -> None:
        pass

    async def all_dials() -> Counter[int]:
        won: Counter[int] = Counter()
        for _ in range(DIALS):
            address, _ = await dial.dial(order.for_agent(UNEVEN, rng), connect, discard=discard, pace=dial.AGENT)
            won[controller_of(address)] += 1
        return won

    won = jumping_loop.run(all_dials())

    assert chi_square(won) < CRITICAL, won
    # The same test finds the order out that shuffles addresses: 1/8, 2/8 and 5/8 of the dials.
    flat = [a for group in UNEVEN for a in group]
    unfair = Counter(controller_of(rng.choice(flat)) for _ in range(DIALS))
    assert chi_square(unfair) > 50 * CRITICAL


def test_when_the_first_controller_is_dead_its_share_is_split_evenly():
    rng = random.Random(7)
    dead = 2
    second: Counter[int] = Counter()
    for _ in range(DIALS):
        order_ = order.for_agent(UNEVEN, rng)
        second[next(controller_of(a) for a in order_ if controller_of(a) != dead)] += 1

    assert chi_square(second, 2) < 10.83, second


def test_order_alternates_between_controllers():
    for seed in range(100):
        dialled = [controller_of(a) for a in order.for_agent(UNEVEN, random.Random(seed))]

        assert sorted(dialled[:3]) == [0, 1, 2]
        assert sorted(dialled[3:5]) == [1, 2]
        assert dialled[5:] == [2, 2, 2]


def test_recently_failed_addresses_come_last():
    failed = {*UNEVEN[0], UNEVEN[2][0]}

    for seed in range(50):
        ordered = order.for_agent(UNEVEN, random.Random(seed), failed)

        assert set(ordered[-2:]) == failed
        assert ordered.index(UNEVEN[2][1]) < 2


HOSTS = st.integers(0, 12).map(lambda n: HostPort(f"10.0.0.{n}", 17070))
GROUPS = st.lists(st.lists(HOSTS, max_size=5), max_size=4)


@given(GROUPS, st.sets(HOSTS), st.integers())
def test_agents_dial_every_address_exactly_once(groups: list[list[HostPort]], failed: set[HostPort], seed: int):
    ordered = order.for_agent(groups, random.Random(seed), failed)

    assert Counter(ordered) == Counter({a for group in groups for a in group})
    assert [a in failed for a in ordered] == sorted(a in failed for a in ordered)


def test_failure_expires_or_is_forgiven():
    failures = order.Failures()
    one, two = addresses(0, 2)
    failures.record(one, 100)
    failures.record(two, 120)

    assert failures.recent(129.9) == {one, two}
    assert failures.recent(130) == {two}
    failures.clear(two)
    failures.clear(two)
    assert failures.recent(131) == frozenset()
