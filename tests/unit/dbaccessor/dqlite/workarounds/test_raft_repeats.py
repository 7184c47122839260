"""`Repeats` passes one copy of the entries that a leader keeps resending. All other bytes pass unchanged."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.workarounds.raft_repeats import Repeats
from samples import raft_messages

PAUSE, PATIENCE = 0.1, 60
LOG = raft_messages.append_entries(3, 40_000, 40_000)


def passed(data: bytes, *cuts: int) -> bytes:
    repeats = Repeats(PAUSE, PATIENCE, lambda: 0.0)
    ends = [0, *sorted(cuts), len(data)]
    return b"".join(protocol.join(repeats.without(memoryview(data)[a:b])) for a, b in itertools.pairwise(ends))


SAID = st.one_of(
    st.builds(raft_messages.append_entries, st.just(3), *[st.sampled_from([8, 4096])] * 2),
    st.builds(raft_messages.heartbeat, st.integers(1, 3)),
    st.builds(raft_messages.append_entries_result, st.integers(1, 3)),
    st.builds(raft_messages.install_snapshot, st.just(3), st.just(b"c" * 8), st.just(bytes(100_000))),
)


@given(st.data(), st.lists(SAID, max_size=6))
def test_small_messages_pass_unchanged_for_any_chunking(data: st.DataObject, said: list[bytes]):
    whole = raft_messages.opening(8) + b"".join(said)
    assert passed(whole, *data.draw(st.lists(st.integers(0, len(whole)), max_size=20))) == whole


@given(st.data())
def test_one_copy_of_repeated_entries_passes_for_any_chunking(data: st.DataObject):
    grown = raft_messages.append_entries(3, 40_000, 40_000, 8)
    whole = raft_messages.opening(8) + LOG + 3 * LOG + 2 * grown + raft_messages.append_entries(3, 8, after=12)
    cuts = data.draw(st.lists(st.integers(0, len(whole)), max_size=20))
    assert passed(whole, *cuts) == raft_messages.opening(8) + LOG + raft_messages.append_entries(3, 8, after=12)


def test_repeated_entries_pass_again_after_the_pause():
    clock = [0.0]
    repeats = Repeats(PAUSE, PATIENCE, lambda: clock[0])
    repeats.without(memoryview(raft_messages.opening(8)))

    def passes(now: float) -> bool:
        clock[0] = now
        return len(repeats.without(memoryview(LOG))) > 0

    assert [at for at in (0.0, 0.015, 0.09, 0.11, 0.12, 0.3) if passes(at)] == [0.0, 0.11, 0.3]


def send_at(*schedule, stored=0):
    clock = [0.0]
    repeats = Repeats(PAUSE, PATIENCE, lambda: clock[0], stored=lambda: stored)
    for clock[0], data in [(0.0, raft_messages.opening(8)), *schedule]:
        sent = bytes(protocol.join(repeats.without(memoryview(data))))
    return sent


def test_connection_closes_if_the_entries_are_never_acknowledged():
    grown = raft_messages.append_entries(3, 40_000, 40_000, 8)
    schedule = [(0, LOG), (1, LOG), (2, raft_messages.heartbeat(3)), (PATIENCE, grown)]
    assert send_at(*schedule) == grown

    with pytest.raises(ConnectionAbortedError):
        send_at(*schedule, (PATIENCE + 1, grown[:1000]), (PATIENCE + 1, grown[1000:]))


def test_last_copy_arrives_whole_before_the_connection_closes():
    following = LOG + raft_messages.heartbeat(3)
    assert send_at((0, LOG), (1, LOG[:1000]), (PATIENCE + 1, LOG[1000:] + following)) == LOG[1000:]


def test_duplicates_of_acknowledged_entries_do_not_close_the_connection():
    entries = raft_messages.append_entries(3, 80_000, after=11)
    schedule = [(at * PATIENCE, entries) for at in range(5)]

    assert send_at(*schedule, stored=12) == entries
    with pytest.raises(ConnectionAbortedError):
        send_at(*schedule, stored=11)


def test_the_time_for_the_first_copy_does_not_count_against_the_follower():
    assert send_at((0, LOG[:1000]), (5 * PATIENCE, LOG[1000:]), (5 * PATIENCE + 1, LOG)) == LOG


def test_a_follower_that_makes_progress_keeps_its_connection():
    later = raft_messages.append_entries(3, 80_000, after=11)
    assert send_at((0, LOG), (1, LOG), (PATIENCE, later), (PATIENCE + 1, later), (2 * PATIENCE, later)) == later


@pytest.mark.parametrize(
    "other", [raft_messages.append_entries(4, 80_000), raft_messages.append_entries(3, 80_000, after=11)]
)
def test_other_entries_or_another_term_pass_immediately(other: bytes):
    assert passed(raft_messages.opening(8) + LOG + other) == raft_messages.opening(8) + LOG + other


@given(st.binary(max_size=200), st.lists(st.integers(0, 200), max_size=5))
def test_requests_of_a_client_pass_except_an_incomplete_word(data: bytes, cuts: list[int]):
    data = wire.HELLO + wire.HEADER.pack(len(data) // 8, 0, 0, 0) + data
    sent = passed(data, *(min(cut, len(data)) for cut in cuts))
    assert data.startswith(sent)
    assert len(data) - len(sent) < 8


def test_unknown_raft_messages_end_the_connection():
    strange = raft_messages.opening(8) + LOG + raft_messages.message(99, raft_messages.words(3)) + LOG
    with pytest.raises(ConnectionError, match="type 99"):
        passed(strange, 5, 50_000, len(strange) - 60_000)
