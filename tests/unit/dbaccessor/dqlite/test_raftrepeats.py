"""Of entries that a leader sends again and again, one copy passes; all other bytes pass unchanged."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

import rafttalk
from dbaccessor.dqlite.workarounds.raftrepeats import Repeats

PAUSE = 0.1
LOG = rafttalk.append_entries(3, 40_000, 40_000)


def passed(data: bytes, *cuts: int) -> bytes:
    repeats = Repeats(PAUSE)
    ends = [0, *sorted(cuts), len(data)]
    return b"".join(bytes(repeats.without(memoryview(data)[a:b])) for a, b in itertools.pairwise(ends))


SAID = st.one_of(
    st.builds(rafttalk.append_entries, st.just(3), *[st.sampled_from([8, 4096])] * 2),
    st.builds(rafttalk.heartbeat, st.integers(1, 3)),
    st.builds(rafttalk.append_entries_result, st.integers(1, 3)),
    st.builds(rafttalk.install_snapshot, st.just(3), st.just(b"c" * 8), st.just(bytes(100_000))),
)


@given(st.data(), st.lists(SAID, max_size=6))
def test_what_is_no_large_copy_passes_whole_whatever_the_pieces(data: st.DataObject, said: list[bytes]):
    whole = rafttalk.opening(8) + b"".join(said)
    assert passed(whole, *data.draw(st.lists(st.integers(0, len(whole)), max_size=20))) == whole


@given(st.data())
def test_of_many_copies_in_any_pieces_one_passes(data: st.DataObject):
    grown = rafttalk.append_entries(3, 40_000, 40_000, 8)
    whole = rafttalk.opening(8) + LOG + 3 * LOG + 2 * grown + rafttalk.append_entries(3, 8, after=12)
    cuts = data.draw(st.lists(st.integers(0, len(whole)), max_size=20))
    assert passed(whole, *cuts) == rafttalk.opening(8) + LOG + rafttalk.append_entries(3, 8, after=12)


def test_a_copy_passes_when_the_last_one_was_sent_long_enough_ago():
    clock = [0.0]
    repeats = Repeats(PAUSE, lambda: clock[0])
    repeats.without(memoryview(rafttalk.opening(8)))

    def passes(now: float) -> bool:
        clock[0] = now
        return len(repeats.without(memoryview(LOG))) > 0

    assert [at for at in (0.0, 0.015, 0.09, 0.11, 0.12, 0.3) if passes(at)] == [0.0, 0.11, 0.3]


@pytest.mark.parametrize("other", [rafttalk.append_entries(4, 80_000), rafttalk.append_entries(3, 80_000, after=11)])
def test_other_entries_and_those_of_another_term_pass_at_once(other: bytes):
    assert passed(rafttalk.opening(8) + LOG + other) == rafttalk.opening(8) + LOG + other


@given(st.binary(max_size=200), st.lists(st.integers(0, 200), max_size=5))
def test_a_conversation_that_is_not_raft_s_passes_at_once_but_for_an_unfinished_word(data: bytes, cuts: list[int]):
    sent = passed(data, *(min(cut, len(data)) for cut in cuts))
    assert data.startswith(sent)
    assert len(data) - len(sent) < 8


def test_raft_messages_that_are_not_understood_pass():
    strange = rafttalk.opening(8) + LOG + rafttalk.message(99, rafttalk.words(3)) + LOG
    assert passed(strange, 5, 50_000, len(strange) - 60_000) == strange
