"""Controllers with different latency settings, as during a refresh to a version with a different default."""

from __future__ import annotations

import time

import pytest

from clusters.loopback import Cluster
from dbaccessor import timing

RELEASED_MS = 10
STEADY_SECONDS = 5


def agree(cluster: Cluster) -> set[int | None]:
    """Return the leaders that the controllers report during a few undisturbed seconds."""
    named: set[int | None] = set()
    until = time.monotonic() + STEADY_SECONDS
    while time.monotonic() < until:
        named |= {cluster.leader(n) for n in range(3)}
        time.sleep(0.05)
    return named


@pytest.mark.long
def test_mixed_latency_defaults_keep_one_leader(cluster: Cluster):
    cluster.settings["network-latency-ms"] = RELEASED_MS
    cluster.form(3)
    cluster.configure(range(3))
    cluster.settings["network-latency-ms"] = timing.LATENCY_DEFAULT_MS

    for refreshed in range(3):
        cluster.configure(range(3))
        assert cluster.terminate(refreshed) == 0
        cluster.start(refreshed)
        cluster.settled(3)

        assert len(agree(cluster)) == 1, f"controllers 0 to {refreshed} are refreshed"
