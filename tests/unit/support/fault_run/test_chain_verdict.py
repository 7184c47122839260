"""The checker for the chain of transactions and autocommit writes detects each kind of anomaly."""

import pytest

from fault_run import chain_verdict

ROWS = [[1, "first", 0, None, None], [2, "a", 1, "first", None]]
FIRST = {"kind": "link alone", "outcome": "done", "token": "a", "saw": {"id": 2}, "began": 10, "ended": 11}
SECOND = {**FIRST, "kind": "link", "token": "b", "read": [1, "a"], "saw": {"made_up": 7}, "began": 12, "ended": 13}
SECOND_ROW = [3, "b", 2, "a", 7]
READER = {**SECOND, "kind": "link only read"}


def names(problems):
    return [problem.split(":")[0].split(",")[0] for problem in problems]


@pytest.mark.parametrize(
    ("line", "rows", "found"),
    [
        (SECOND, [SECOND_ROW], []),
        ({**SECOND, "outcome": "in doubt"}, [SECOND_ROW], []),
        ({**SECOND, "outcome": "in doubt"}, [], []),
        (SECOND, [], ["lost link"]),
        ({**SECOND, "outcome": "failed"}, [SECOND_ROW], ["stored despite its rollback"]),
        ({**SECOND, "kind": "link refused", "outcome": "in doubt"}, [SECOND_ROW], ["stored despite its rollback"]),
        (SECOND, [SECOND_ROW, [4, "b", 3, "b", 7]], ["doubled link"]),
        (SECOND, [[3, "b", 1, "first", 7]], ["broken chain"]),
        (SECOND, [[3, "b", 2, "a", 8]], ["stored otherwise than seen"]),
        ({**READER, "read": [1, "other"]}, [], ["uncommitted read"]),
        ({**READER, "read again": [2, "c"]}, [], ["unrepeatable read"]),
        ({**READER, "read": [0, "first"]}, [], ["stale read"]),
        ({**READER, "read": [0, "first"], "began": 10.5}, [], []),
    ],
)
def test_a_second_line_is_judged_against_the_stored_links(line, rows, found):
    assert names(chain_verdict.problems([FIRST, line], ROWS + rows, {})) == found


@pytest.mark.parametrize(
    ("kind", "outcome", "seats", "found"),
    [
        ("seat won", "done", {5: "a"}, []),
        ("seat won", "in doubt", {5: "a"}, []),
        ("seat lost", "done", {5: "b"}, []),
        ("seat won", "done", {5: "b"}, ["wrong outcome"]),
        ("seat won", "failed", {5: "a"}, ["wrong outcome"]),
        ("seat lost", "done", {5: "a"}, ["wrong outcome"]),
        ("seat lost", "done", {}, ["refused because of an uncommitted row"]),
    ],
)
def test_a_claim_is_judged_against_the_stored_seat(kind, outcome, seats, found):
    line = {"kind": kind, "outcome": outcome, "seat": 5, "token": "a"}

    assert names(chain_verdict.problems([line], ROWS, seats)) == found
