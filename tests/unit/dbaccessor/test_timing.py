"""Which durations follow raft's timeouts, and which only grow on a slow network."""

from __future__ import annotations

import dataclasses

from hypothesis import given
from hypothesis import strategies as st

from dbaccessor import timing

OF_RAFT = {"heartbeat_seconds", "election_seconds"}


@given(st.integers(1, timing.LATENCY_DEFAULT_MS))
def test_only_the_durations_of_raft_depend_on_a_latency_up_to_the_default(latency_ms: int):
    given, default = (dataclasses.asdict(timing.for_latency(ms)) for ms in (latency_ms, timing.LATENCY_DEFAULT_MS))
    assert {name for name in given if given[name] != default[name]} <= OF_RAFT


@given(st.integers(1, 10_000))
def test_timeouts_allow_a_request_at_the_configured_latency(latency_ms: int):
    """Connecting, TLS and the request itself take two latencies each."""
    table = timing.for_latency(latency_ms)
    assert min(table.ask_seconds, table.connect_seconds) > 6 * latency_ms / 1000
    assert table.reach_seconds > 2 * latency_ms / 1000


@given(st.integers(1, 10_000))
def test_hold_outlasts_an_election_and_two_polling_rounds(latency_ms: int):
    table = timing.for_latency(latency_ms)
    assert table.heartbeat_seconds < table.election_seconds < table.hold_seconds
    assert table.hold_seconds >= 2 * (table.watch_seconds + table.ask_seconds)


def test_last_survivor_continues_alone_within_five_seconds():
    """Raft first times out the leader. Writing the new configuration and starting the node take half a second."""
    table = timing.for_latency()
    assert table.election_seconds + table.hold_seconds < 4.5
