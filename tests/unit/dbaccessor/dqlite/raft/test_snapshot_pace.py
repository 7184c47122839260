"""When the next snapshot is due, and how much of the log is kept."""

from __future__ import annotations

import dataclasses

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite.raft.snapshot_pace import Pace, Sizes, choose, measure

MIB = 1 << 20


def log(snapshot_index: int, state_mib: int, segments: int, entries: int = 8) -> Sizes:
    """8 MiB segments with the given entry counts, starting at entry 1."""
    closed = tuple((n * entries + 1, (n + 1) * entries, 8 * MIB) for n in range(segments))
    return Sizes(snapshot_index, state_mib * MIB, closed)


@pytest.mark.parametrize(
    ("sizes", "pace"),
    [
        (Sizes(), Pace(1024, 8192)),
        (log(9000, 32, 10, entries=1000), Pace(2048, 8192)),
        (log(0, 1024, 0), Pace(6144, 8192)),
        (log(0, 32, 3), Pace(2048, 8192)),
        (log(0, 32, 4), Pace(32, 8192)),
        (log(800, 32, 104), Pace(32, 128)),
        (log(800, 1024, 131), Pace(6144, 8192)),
        (log(800, 1024, 132), Pace(256, 512)),
    ],
)
def test_snapshot_is_due_by_entries_or_by_bytes_in_proportion_to_the_state(sizes: Sizes, pace: Pace):
    assert choose(sizes, 0) == pace


@pytest.mark.parametrize(("state_mib", "kept_mib"), [(0, 16), (4, 16), (12, 48), (32, 128), (512, 256)])
def test_a_small_state_keeps_a_short_log(state_mib: int, kept_mib: int):
    sizes = dataclasses.replace(log(792, state_mib, 100), writing_index=800)

    assert choose(sizes, 0).trailing == kept_mib


def test_large_state_reaches_the_byte_threshold_before_the_entry_threshold():
    almost_due = log(0, 300, 9, entries=500)

    assert choose(almost_due, 0).threshold == 6144
    assert choose(log(0, 300, 10, entries=500), 0).threshold == 5000


def test_a_snapshot_that_is_late_by_an_open_segment_keeps_the_log_since_the_previous_one():
    assert choose(log(800, 1, 102), 0.5).trailing >= 3 * 8


def test_members_take_their_snapshots_at_different_sizes():
    assert [choose(log(0, 32, 5), spread).threshold for spread in (0, 0.99)] == [40, 2554]


def test_members_that_are_due_with_one_segment_spread_over_the_next_and_no_further():
    assert [choose(log(0, 32, 5, entries=101), spread).threshold for spread in (0.1, 0.4)] == [515, 545]
    assert choose(log(0, 32, 6, entries=101), 0.4).threshold == 606


def test_no_second_snapshot_is_due_while_one_is_written():
    assert choose(dataclasses.replace(log(800, 32, 104), writing_index=835), 0) == Pace(2048, 131)


@given(st.integers(0, 300), st.integers(1, 2000), st.integers(0, 4096), st.floats(0, 1), st.data())
def test_log_always_reaches_back_to_the_previous_snapshot(segments, entries, state_mib, spread, data):
    sizes = log(data.draw(st.integers(0, segments * entries + 100)), state_mib, segments, entries)

    pace = choose(sizes, spread)

    assert 0 < pace.threshold <= pace.trailing <= 8192
    assert pace.threshold < 8192


def test_sizes_are_read_from_the_names_and_lengths_of_the_files(tmp_path):
    files = {"snapshot-2-5-1": 70, "snapshot-2-5-1.meta": 1, "snapshot-2-9-3.meta": 1, "open-3": 99}
    for name, size in (files | {f"{1:016}-{8:016}": 40}).items():
        (tmp_path / name).write_bytes(bytes(size))

    assert measure(tmp_path) == Sizes(5, 70, ((1, 8, 40),), writing_index=9)
