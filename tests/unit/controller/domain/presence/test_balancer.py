"""Controllers rebalance their agents in small steps, and then leave them alone."""

from __future__ import annotations

import random

import pytest

from controller.domain.presence.balancer import Balancer
from controller.domain.presence.tables import Heartbeat


def play(counts, seconds, *, dead="", unreachable=""):
    """Return the final counts, and each move's second and size."""
    loads = {str(n): count for n, count in enumerate(counts)}
    balancers = {n: Balancer(n) for n in loads if n != dead}
    dice = random.Random(1)
    moves = []
    for now in range(seconds):
        heartbeats = {n: Heartbeat("" if n == dead else str(now // 5), count) for n, count in loads.items()}
        for n, balancer in balancers.items():
            if (move := balancer.decide(heartbeats, now)) is not None:
                moves.append((now, move.agents))
                others = [other for other in balancers if other not in (n, unreachable)]
                loads[n] -= move.agents
                for _ in range(move.agents):
                    loads[move.controller_id if move.controller_id in others else dice.choice(others)] += 1
    return list(loads.values()), moves


@pytest.mark.parametrize("counts", [(9, 0, 0), (5, 4, 0), (3000, 0, 0), (*[500] * 6, 0), (3, 3, 3, 3, 0)], ids=str)
def test_agents_spread_and_then_stay(counts):
    after, moves = play(counts, 600)

    assert max(after) - min(after) <= max(2, sum(counts) / len(counts) / 5)
    assert moves[-1][0] < 300


@pytest.mark.parametrize(("agents", "step"), [(10, 1), (200, 10), (4000, 50)])
def test_a_controller_hands_over_few_agents_every_five_seconds(agents, step):
    assert play((agents, 0, 0), 15)[1] == [(5, step), (10, step)]


@pytest.mark.parametrize("counts", [(7,), (2, 0, 0), (4, 3, 2), (1090, 1000, 910)], ids=str)
def test_a_small_difference_moves_no_agent(counts):
    assert play(counts, 60)[1] == []


def test_no_agent_is_sent_to_a_dead_controller():
    assert play((50, 50, 0), 60, dead="2")[1] == []


def test_moves_to_a_controller_that_agents_cannot_reach_become_rare():
    _, moves = play((50, 50, 0), 3600, unreachable="2")

    assert sum(second >= 1800 for second, _ in moves) == 4
