"""Each vote request gets an alias for its candidate; all other bytes pass unchanged."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite.workarounds.node_handle import MAX_ID
from samples import raft_messages

OPENING = raft_messages.opening(8)
# A row may contain any bytes, also those of a vote request.
LOOKS_LIKE_A_REQUEST = raft_messages.install_snapshot(3, b"", raft_messages.request_vote(3, pre=False))
OTHERS = (
    raft_messages.append_entries(3, 8, 4096),
    raft_messages.heartbeat(3),
    raft_messages.append_entries_result(3),
    raft_messages.request_vote_result(3),
    raft_messages.timeout_now(3),
    LOOKS_LIKE_A_REQUEST,
)


@given(st.data(), st.integers(1, MAX_ID), st.booleans(), st.lists(st.sampled_from(OTHERS), max_size=4))
def test_only_the_candidate_id_changes_for_any_chunking(data, candidate: int, pre: bool, others: list[bytes]):
    def conversation(dqlite_id: int) -> bytes:
        return OPENING + 2 * (b"".join(others) + raft_messages.request_vote(3, pre=pre, candidate=dqlite_id))

    said = conversation(candidate)
    cuts = data.draw(st.lists(st.integers(0, len(said)), max_size=20))

    assert raft_messages.with_aliases(said, *cuts) == conversation(candidate + MAX_ID + 1)


def test_the_second_proxy_keeps_the_alias_of_the_first():
    once = raft_messages.with_aliases(OPENING + raft_messages.request_vote(3, pre=False))

    assert raft_messages.with_aliases(once) == once


def test_unknown_raft_messages_end_the_connection():
    strange = (
        OPENING
        + raft_messages.heartbeat(3)
        + raft_messages.message(99, raft_messages.words(3))
        + raft_messages.heartbeat(3)
    )

    with pytest.raises(ConnectionError, match="type 99"):
        raft_messages.with_aliases(strange, 5, len(strange) - 70, len(strange) - 8)
