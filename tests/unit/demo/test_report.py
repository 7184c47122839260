"""demo.report: ok means that every check passed and every row was counted."""

from __future__ import annotations

from demo import history
from demo.report import Findings, as_data
from demo.telling import Check

KEPT = history.judge([history.Attempt(1, "acknowledged", 0.0, 0.1)], {1: 1})
LOST = history.judge([history.Attempt(1, "acknowledged", 0.0, 0.1)], {})


def findings(**changes: object) -> Findings:
    whole = Findings(
        checks=[Check("a", True, "held")],
        failover_ms=[120.0, 300.0, 200.0],
        to_three_voters_s=2.5,
        scale_to_one_s=4.0,
        verdict=KEPT,
    )
    for name, value in changes.items():
        setattr(whole, name, value)
    return whole


def test_one_failed_check_is_not_ok():
    assert findings().ok
    assert not findings(checks=[Check("a", True, ""), Check("b", False, "")]).ok


def test_unread_rows_give_lost_none_instead_of_zero():
    data = as_data(findings(verdict=None))

    assert data["ok"] is False
    assert data["lost"] is None


def test_lost_rows_are_counted():
    assert as_data(findings())["lost"] == 0
    assert as_data(findings(verdict=LOST))["lost"] == 1
