"""`Terms` derives a node's term and leader from its incoming raft messages."""

from __future__ import annotations

import pytest

from dbaccessor.network.raft_terms import Listener, LocalTerms, TermReport, Terms
from samples.raft_messages import append_entries, append_entries_result, install_snapshot, opening, request_vote


def started(stored: int | None) -> Terms:
    terms = Terms(7)
    terms.begin(stored)
    return terms


def given(terms: Terms, sender: int, *said: bytes) -> TermReport | None:
    listener = Listener(terms, sender)
    for part in (opening(sender), *said):
        listener(memoryview(part))
    return terms.report


def test_term_report_starts_with_the_stored_term():
    assert started(5).report == TermReport(5)
    assert given(started(5), 8, append_entries_result(4)) == TermReport(5)


def test_entries_and_snapshots_name_a_leader_but_results_do_not():
    assert given(started(1), 8, append_entries(3)) == TermReport(3, 8, 3)
    assert given(started(1), 8, install_snapshot(3, b"", b"x")) == TermReport(3, 8, 3)
    assert given(started(1), 8, append_entries_result(3)) == TermReport(3)


def test_leader_of_the_stored_term_is_reported():
    assert given(started(3), 8, append_entries(3)) == TermReport(3, 8, 3)


def test_vote_request_does_not_raise_the_term():
    assert given(started(1), 8, request_vote(9, pre=True), request_vote(9, pre=False)) == TermReport(1)


def test_late_message_of_an_earlier_leader_changes_nothing():
    terms = started(1)
    given(terms, 9, append_entries(4))
    assert given(terms, 8, append_entries(3)) == TermReport(4, 9, 4)


def test_result_with_a_later_term_keeps_the_known_leader():
    terms = started(1)
    given(terms, 8, append_entries(3))
    assert given(terms, 9, append_entries_result(4)) == TermReport(4, 8, 3)


def test_one_unparsable_connection_ends_all_term_reports():
    terms = started(1)
    given(terms, 8, append_entries(3))
    with pytest.raises(ConnectionError):
        given(terms, 9, b"\0" * 100)
    assert given(terms, 8, append_entries(4)) is None


def test_unknown_stored_term_gives_no_term_report():
    assert started(None).report is None
    assert given(started(None), 8, append_entries(3)) is None


def test_local_terms_responds_immediately_until_the_node_restarts():
    terms = started(1)
    runs = [terms]
    own = LocalTerms(terms, lambda: runs[0])
    said: list[TermReport | None] = []
    assert own.ask(said.append, deadline_seconds=1)
    assert said == [TermReport(1)]
    runs[0] = started(1)
    assert not own.ask(said.append, deadline_seconds=1)
    assert len(said) == 1


def test_messages_before_begin_are_reported_after_it():
    terms = Terms(7)
    assert given(terms, 8, append_entries(3)) is None
    terms.begin(2)
    assert terms.report == TermReport(3, 8, 3)


def test_unparsable_bytes_before_begin_end_all_term_reports():
    terms = Terms(7)
    with pytest.raises(ConnectionError):
        given(terms, 8, b"\0" * 100)
    terms.begin(2)
    assert terms.report is None


def test_the_other_guards_get_the_messages_even_without_term_reports():
    terms = started(None)

    given(terms, 8, append_entries(3))

    assert (terms.spoken, terms.following.unanswered) == (1, 1)
