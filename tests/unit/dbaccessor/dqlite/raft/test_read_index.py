"""What a leader on the engine reports as committed. test_proof.py runs this in a model of raft."""

from __future__ import annotations

import pytest

from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Message
from dbaccessor.dqlite.raft.read_index import Indexes, ReadIndex


@pytest.mark.parametrize(("commit", "needed"), [(9, 10), (10, 10), (11, 11)])
def test_read_index_is_the_commit_index_and_at_least_the_terms_first_entry(commit: int, needed: int):
    indexes = Indexes([None, commit].pop)
    indexes.record_sent(Message(APPEND_ENTRIES, (7, 10, 7, 9, 0), 0))

    assert indexes.report(8) == ReadIndex()
    assert indexes.report(7) == ReadIndex(7, needed, commit, changed=10)
    assert indexes.report(7) == ReadIndex()  # The node has stopped.
