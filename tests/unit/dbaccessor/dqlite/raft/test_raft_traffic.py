"""`Traffic` parses raft messages in chunks of any size, reports their terms, and rejects unknown ones."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite.raft.protocol import Traffic, UnknownMessage
from samples import raft_messages
from samples.raft_messages import words

TERMS = st.integers(1, 2**63)
SIZES = st.lists(st.integers(0, 300).map(lambda n: 8 * n), max_size=5)
# What is said, and what is heard of it.
SAID = st.one_of(
    st.builds(lambda t, s: (raft_messages.append_entries(t, *s), [(t, True)]), TERMS, SIZES),
    st.builds(lambda t: (raft_messages.append_entries_result(t), [(t, False)]), TERMS),
    st.builds(lambda t, p: (raft_messages.request_vote(t, pre=p), []), TERMS, st.booleans()),
    st.builds(lambda t: (raft_messages.request_vote_result(t), []), TERMS),
    st.builds(lambda t: (raft_messages.timeout_now(t), []), TERMS),
    st.builds(
        lambda t, c, d: (raft_messages.install_snapshot(t, b"c" * 8 * c, b"\1" * d), [(t, True)]),
        TERMS,
        st.integers(0, 40),
        st.integers(0, 3000),
    ),
)


def hear(data: bytes, *cuts: int) -> list[tuple[int, bool]]:
    heard: list[tuple[int, bool]] = []
    traffic = Traffic(lambda term, leads: heard.append((term, leads)))
    ends = [0, *sorted(cuts), len(data)]
    for start, end in itertools.pairwise(ends):
        traffic.feed(memoryview(data)[start:end])
    return heard


@given(st.data(), st.lists(SAID, max_size=8))
def test_terms_are_reported_in_order_for_any_chunking(data: st.DataObject, said: list):
    whole = raft_messages.opening(8) + b"".join(part for part, _ in said)
    cuts = data.draw(st.lists(st.integers(0, len(whole)), max_size=20))
    assert hear(whole, *cuts) == [term for _, terms in said for term in terms]


def test_term_is_reported_after_the_header_before_the_payload():
    said = raft_messages.opening(8) + raft_messages.append_entries(3, 64)
    assert hear(said[:-65]) == []
    assert hear(said[:-64]) == [(3, True)]


def test_a_batch_may_have_as_many_entries_as_the_library_accepts():
    assert hear(raft_messages.opening(8) + raft_messages.append_entries(3, *[8] * 262_141)) == [(3, True)]


def test_client_requests_report_no_terms():
    questions = words(1) + raft_messages.request(18, words(0)) + raft_messages.request(0, words(0)) * 3
    assert hear(questions) == []
    assert hear(questions + raft_messages.opening(8)[8:] + raft_messages.append_entries_result(4)) == [(4, False)]


@pytest.mark.parametrize(("size", "too_large"), [(500 << 20, False), ((500 << 20) + 8, True)])
def test_a_message_of_more_than_500_mib_is_too_large_for_the_library(size: int, too_large: bool):
    traffic = Traffic(lambda term, leads: None)
    header = words(3, 10, 3, 2, 8, 0, size)

    traffic.feed(memoryview(raft_messages.opening(8) + words(5, len(header)) + header))

    assert traffic.too_large is too_large


@pytest.mark.parametrize(
    ("said", "words_of_it"),
    [
        (words(0x86104DD760433FE5), "version"),
        (raft_messages.opening(8) + raft_messages.message(7, words(3)), "type 7"),
        (raft_messages.opening(8) + raft_messages.message(0, words(3)), "type 0"),
        (raft_messages.opening(8) + words(1 | 7 << 16) + raft_messages.append_entries(3)[8:], "type 458753"),
        (raft_messages.opening(8) + raft_messages.message(1, words(3, 1, 1, 1, 0, 0, 0, 0)), "header of 64 bytes"),
        (raft_messages.opening(8) + raft_messages.message(2, words(3, 0, 11, 1, 0)), "header of 40 bytes"),
        (raft_messages.opening(8) + raft_messages.message(5, words(3, 1, 1, 1, 0, 0, 0, 0)), "header of 64 bytes"),
        (raft_messages.opening(8) + words(1, 0), "header of 0 bytes"),
        (raft_messages.opening(8) + words(1, 1 << 40), "header of"),
        (raft_messages.opening(8) + raft_messages.message(1, words(3, 1, 1)), "header of 24 bytes"),
        (raft_messages.opening(8) + raft_messages.message(1, words(3, 1, 1, 1, 2**62)), "header of 40 bytes"),
        (raft_messages.opening(8) + raft_messages.message(5, words(3, 1, 1, 1, 2**62)), "header of 40 bytes"),
    ],
)
def test_non_raft_bytes_raise_unknown_message(said: bytes, words_of_it: str):
    with pytest.raises(UnknownMessage, match=words_of_it):
        hear(said)


@given(st.binary(max_size=400), st.booleans())
def test_arbitrary_bytes_parse_or_raise_unknown_message(data: bytes, opened: bool):
    try:
        hear(raft_messages.opening(8) + data if opened else data)
    except UnknownMessage:
        pass
