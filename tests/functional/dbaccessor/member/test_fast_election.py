"""A killed leader is replaced long before raft's own election timeout."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from dbaccessor import timing

LATENCY_MS = 300
# Raft by itself asks for votes after half of the longest time-out at the earliest.
RAFT_SECONDS = timing.for_latency(LATENCY_MS).election_seconds / 2


@pytest.fixture(params=[pytest.param(False, marks=pytest.mark.long), True], ids=["clear", "tls"])
def cluster(tmp_path: Path, request: pytest.FixtureRequest):
    with Cluster(tmp_path, 87, tls=request.param) as made:
        made.settings["network-latency-ms"] = LATENCY_MS
        made.form(3)
        yield made


def kill_the_leader(cluster: Cluster) -> tuple[int, float]:
    """Kill the leader. Return its number, and how many seconds the others took to follow a new one."""
    cluster.wait(lambda: cluster.leader(0) is not None, "somebody leads")
    late = cluster.leader(0)
    assert late is not None
    others = [n for n in range(3) if n != late]
    killed = time.monotonic()
    cluster.kill(late)
    cluster.wait(lambda: cluster.leader(others[0]) == cluster.leader(others[1]) in others, "one of them leads", 60)
    return late, time.monotonic() - killed


@pytest.mark.timeout(240)
def test_killed_leader_is_replaced_before_the_election_timeout(cluster: Cluster):
    """This also holds if the other members' connections date from before a restart of one of them."""
    for _ in range(2):
        late, seconds = kill_the_leader(cluster)
        assert seconds < RAFT_SECONDS
        cluster.start(late)
        cluster.settled(3)
