"""The table of controllerd's manifolds passes the configuration to the workers."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from controller.controllerd import manifolds
from controller.leases import timing
from samples.situations import conf


@pytest.mark.parametrize(("latency_ms", "lease_seconds"), [(10, 5), (50, 30)])
def test_lease_timing_follows_the_configuration(latency_ms: int, lease_seconds: int):
    databases = SimpleNamespace(
        permanent=lambda name: SimpleNamespace(group_commit=lambda batch: None),
        identity=SimpleNamespace(controller_id="0"),
        epoch=None,
    )

    found = conf(network_latency_ms=latency_ms, lease_seconds=lease_seconds)
    manager = manifolds._lease_manager(lambda name, kind: databases, found)

    assert manager.timing == timing.for_latency(latency_ms, lease_seconds)
