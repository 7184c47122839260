"""A grant's time is advanced by its time in transit, but not by the skew between the two clocks."""

import time

import pytest

from dbaccessor.client.local_transactions.leader_requests import Grant

MONOTONIC_MS = 5_000
WALL_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("lag_ms", "round_trip_ms", "known_skew_ms", "advance_ms", "skew_ms"),
    [
        pytest.param(10, 12, 0, 10, 0, id="the clocks agree"),
        pytest.param(200, 300, 0, 45, 0, id="a long stall"),
        pytest.param(-30, 2, 0, 0, 0, id="our clock is behind"),
        pytest.param(1000, 2, 0, 2, 998, id="our clock is ahead"),
        pytest.param(1000, 400, 998, 2, 998, id="our clock is ahead, and the lock was contended"),
    ],
)
def test_correct_clock(monkeypatch, lag_ms, round_trip_ms, known_skew_ms, advance_ms, skew_ms):
    clocks = {time.CLOCK_MONOTONIC: MONOTONIC_MS, time.CLOCK_REALTIME: WALL_MS}
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: clocks[clock] * 1_000_000)
    offset = (WALL_MS - lag_ms - MONOTONIC_MS) * 1000
    grant = Grant(term=1, log_index=1, max_pages=1, build=0, estimates=0, clock_offset=offset)

    corrected, skew = grant.correct_clock((MONOTONIC_MS - round_trip_ms) * 1000, known_skew_ms * 1000)

    assert (corrected.clock_offset - offset, skew) == (advance_ms * 1000, skew_ms * 1000)
