"""The bounds that a leader's proxy takes from raft's messages. test_proof.py runs them in a model of raft."""

from __future__ import annotations

import pytest

from dbaccessor.dqlite.raft.file_format import CHANGE
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, APPEND_ENTRIES_RESULT, Message
from dbaccessor.dqlite.raft.read_index import Indexes, ReadIndex
from dbaccessor.unpatched.commit_bounds import CommitBounds


def entries(before: int, commit: int, *kinds: int, term: int = 7) -> Message:
    described = [word for kind in kinds for word in (term, 24 << 32 | kind)]
    return Message(APPEND_ENTRIES, (term, before, term, commit, len(kinds), *described), 0)


def acknowledge(indexes: Indexes, sender: int, index: int, *, is_delivered: bool = True, term: int = 7) -> None:
    indexes.record_received(sender, Message(APPEND_ENTRIES_RESULT, (term, 0, index), 0), lambda: is_delivered)


def leader(*, is_changing: bool = False, is_proven: bool = True) -> Indexes:
    """A leader of term 7 that has committed entry 10, and has sent entry 11."""
    indexes = CommitBounds(lambda: is_changing, is_proven=is_proven)
    indexes.record_sent(entries(9, 9, 2))
    indexes.record_sent(entries(10, 10, 1))
    return indexes


@pytest.fixture
def indexes() -> Indexes:
    return leader()


def test_an_entry_is_needed_from_its_first_acknowledgement_on(indexes: Indexes):
    assert indexes.report(7) == ReadIndex(7, needed=10, commit=10, changed=10)
    acknowledge(indexes, 2, 11)
    acknowledge(indexes, 3, 11, is_delivered=False)
    acknowledge(indexes, 4, 11, term=6)

    report = indexes.report(7)
    assert report == ReadIndex(7, needed=11, commit=10, changed=10, followers=(2,))
    assert ReadIndex.decode(report.encode()) == report


def test_a_new_leader_needs_its_whole_log_before_any_acknowledgement(indexes: Indexes):
    acknowledge(indexes, 2, 11)
    indexes.record_sent(entries(20, 10, 2, term=9))

    assert indexes.report(9) == ReadIndex(9, needed=21, commit=10, changed=21)


@pytest.mark.parametrize("message", [entries(11, 10, CHANGE, 1), entries(12, 10)], ids=["seen", "missed"])
def test_entry_that_may_change_the_membership_is_needed_immediately(indexes: Indexes, message: Message):
    indexes.record_sent(message)

    assert indexes.report(7) == ReadIndex(7, needed=12, commit=10, changed=12)


def test_an_acknowledgement_beyond_what_was_sent_proves_nothing(indexes: Indexes):
    acknowledge(indexes, 2, 12)
    indexes.record_sent(entries(11, 10, 1))

    assert indexes.report(7) == ReadIndex(7, needed=12, commit=10, changed=10)


def test_newer_term_gives_an_empty_read_index(indexes: Indexes):
    assert indexes.report(8) == ReadIndex()


@pytest.mark.parametrize("doubt", [{"is_proven": False}, {"is_changing": True}], ids=["unproven", "changing"])
def test_on_an_unproven_library_or_during_a_change_only_a_sent_commit_index_counts(doubt: dict[str, bool]):
    indexes = leader(**doubt)
    acknowledge(indexes, 2, 11)
    acknowledge(indexes, 3, 11)

    assert indexes.report(7) == ReadIndex(7, needed=11, commit=10, changed=10)
