"""Deliberate bugs in the data history."""

from mutation.change import Change

_UNIT = "tests/unit/dbaccessor/member/history"

CHANGES = (
    Change(
        "a sample needs no majority",
        "dbaccessor.member.history.recorder:newest_until",
        "lambda index, voters, reports: max(report.asked_at for report in reports)",
        f"{_UNIT}/test_moments.py::test_a_sample_needs_a_majority_of_voters_that_had_stored_nothing_newer",
    ),
    Change(
        "the history ignores a missing segment",
        "dbaccessor.member.history.layout:continues",
        "lambda live, end: True",
        f"{_UNIT}/test_keeper.py::test_a_missed_segment_is_a_gap_after_which_the_history_continues",
    ),
)
