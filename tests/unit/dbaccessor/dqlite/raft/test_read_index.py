"""The bounds that a leader's proxy takes from raft's messages. test_proof.py runs them in a model of raft."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from dbaccessor.dqlite.raft.file_format import CHANGE
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message
from dbaccessor.dqlite.raft.read_index import Indexes, ReadIndex


def entries(before: int, commit: int, *kinds: int, term: int = 7) -> Message:
    described = [word for kind in kinds for word in (term, 24 << 32 | kind)]
    return Message(APPEND_ENTRIES, (term, before, term, commit, len(kinds), *described), 0)


def acknowledge(indexes: Indexes, sender: int, index: int, *, is_taken: bool = True, term: int = 7) -> None:
    indexes.record_received(sender, Message(APPEND_ENTRIES_RESULT, (term, 0, index), 0), lambda: is_taken)


@pytest.fixture
def indexes() -> Indexes:
    """A leader of term 7 that has committed entry 10, and has sent entry 11."""
    indexes = Indexes()
    indexes.record_sent(entries(9, 9, 2))
    indexes.record_sent(entries(10, 10, 1))
    return indexes


def test_an_entry_is_needed_from_its_first_acknowledgement_on(indexes: Indexes):
    assert indexes.report(7, bool) == ReadIndex(7, needed=10, commit=10, changed=10)
    acknowledge(indexes, 2, 11)
    acknowledge(indexes, 3, 11, is_taken=False)
    acknowledge(indexes, 4, 11, term=6)

    report = indexes.report(7, bool)
    assert report == ReadIndex(7, needed=11, commit=10, changed=10, followers=(2,))
    assert ReadIndex.decode(report.encode()) == report
    assert indexes.report(7, lambda: True).followers == ()


def test_a_new_leader_needs_its_whole_log_before_any_acknowledgement(indexes: Indexes):
    acknowledge(indexes, 2, 11)
    indexes.record_sent(entries(20, 10, 2, term=9))

    assert indexes.report(9, bool) == ReadIndex(9, needed=21, commit=10, changed=21)


@pytest.mark.parametrize("message", [entries(11, 10, CHANGE, 1), entries(12, 10)], ids=["seen", "missed"])
def test_an_entry_that_may_change_the_members_is_needed_at_once(indexes: Indexes, message: Message):
    indexes.record_sent(message)

    assert indexes.report(7, bool) == ReadIndex(7, needed=12, commit=10, changed=12)


def test_an_acknowledgement_beyond_what_was_sent_proves_nothing(indexes: Indexes):
    acknowledge(indexes, 2, 12)
    indexes.record_sent(entries(11, 10, 1))

    assert indexes.report(7, bool) == ReadIndex(7, needed=12, commit=10, changed=10)


def test_a_newer_term_leaves_no_answer(indexes: Indexes):
    assert indexes.report(8, bool) == Indexes().report(0, bool) == ReadIndex()


@pytest.mark.parametrize(("commit", "needed"), [(9, 10), (10, 10), (11, 11)])
def test_the_engines_commit_index_replaces_the_acknowledgements(indexes: Indexes, commit: int, needed: int):
    indexes.consult(SimpleNamespace(is_pinned=True, is_proven=True, commit_index=[None, commit].pop))
    acknowledge(indexes, 2, 11)

    assert indexes.report(7, bool) == ReadIndex(7, needed, commit, changed=10)
    assert indexes.report(7, bool) == ReadIndex()  # The node has stopped.


def test_on_an_unproven_library_only_a_sent_commit_index_counts(indexes: Indexes):
    indexes.consult(SimpleNamespace(is_pinned=False, is_proven=False))
    acknowledge(indexes, 2, 11)
    acknowledge(indexes, 3, 11)

    assert indexes.report(7, bool) == ReadIndex(7, needed=11, commit=10, changed=10)
