"""The checker for fault runs of local reads detects each kind of anomaly."""

from __future__ import annotations

import pytest

from fault_run import bank_verdict

TOKENS = {0: "a", 1: "b"}
WRITE = {"kind": "write", "began": 1, "ended": 2, "number": 1, "token": "b"}
OLD = {"kind": "bounded", "began": 3, "ended": 4, "since": 1.5, "floor": 0, "number": 0, "token": "a", "whole": True}
NEW = {**OLD, "ended": 1.2, "since": 1, "number": 1, "token": "b"}


@pytest.mark.parametrize(
    ("history", "word"),
    [
        ([WRITE, OLD], None),
        ([WRITE, {**OLD, "since": 3}], "stale"),
        ([WRITE, {**OLD, "floor": 1}], "stale"),
        ([NEW, OLD], "stale"),
        ([{**OLD, "whole": False}], "torn"),
        ([{**NEW, "token": "c"}], "uncommitted"),
        ([{**WRITE, "number": 2}], "lost"),
    ],
)
def test_problems_names_what_is_wrong(history, word):
    assert [problem.split()[0].strip(":,") for problem in bank_verdict.problems(history, TOKENS)] == [word] * bool(word)
