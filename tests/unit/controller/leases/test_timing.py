"""The lease durations are consistent at every setting, and inconsistent ones are rejected."""

from __future__ import annotations

import dataclasses

import pytest
from hypothesis import given
from hypothesis import strategies as st

from controller.leases import timing
from dbaccessor import conf
from dbaccessor import timing as database


@given(st.integers(1, 1000))
def test_a_default_lease_survives_two_elections_at_every_latency(latency_ms: int):
    table = timing.for_latency(latency_ms)
    duration = table.duration_seconds
    elections = 2 * database.for_latency(latency_ms).election_seconds
    assert table.renew_seconds(duration) + elections + table.margin_seconds(duration) <= duration


@pytest.mark.parametrize("latency_ms", [5, 10, database.LATENCY_DEFAULT_MS])
def test_up_to_the_default_latency_a_lease_has_the_default_duration(latency_ms: int):
    table = timing.for_latency(latency_ms)
    assert table.duration_seconds == conf.LEASE_DEFAULT_SECONDS
    assert table.renew_seconds(5) == 1
    assert table.margin_seconds(5) == 0.255
    assert table.shortest_seconds < 1.5


@given(st.integers(1, 1000), st.integers(1, 3600))
def test_duration_is_the_configured_one_or_the_network_minimum(latency_ms: int, wished: int):
    needed = timing.for_latency(latency_ms).duration_seconds

    assert timing.for_latency(latency_ms, wished).duration_seconds == max(wished, needed)


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"duration_seconds": 2.0}, "too short"),
        ({"attempt_seconds": 2.0, "failover_seconds": 3.0}, "too short"),
        ({"silence_seconds": 4.0}, "too short"),
        ({"poll_seconds": 0.5}, "within 0.25 s"),
        ({"duration_seconds": 3601.0}, "out of range"),
    ],
)
def test_inconsistent_timing_is_refused(changes: dict[str, float], words: str):
    with pytest.raises(ValueError, match=words):
        dataclasses.replace(timing.for_latency(), **changes)
