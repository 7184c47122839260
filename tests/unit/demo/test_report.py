"""demo.report: ok means that every check held and every row was counted, and nothing less."""

from __future__ import annotations

from rich.console import Console

from demo import history
from demo.report import Findings, as_data, as_table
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


def test_as_data_has_the_documented_keys():
    data = as_data(findings())

    assert data["ok"] is True
    assert data["checks"] == [{"name": "a", "ok": True, "detail": "held"}]
    assert data["failover_ms"] == [120.0, 300.0, 200.0]
    assert (data["to_three_voters_s"], data["scale_to_one_s"]) == (2.5, 4.0)
    assert (data["acknowledged"], data["lost"]) == (1, 0)


def test_one_failed_check_is_not_ok():
    assert not findings(checks=[Check("a", True, ""), Check("b", False, "")]).ok


def test_unread_rows_give_lost_none_instead_of_zero():
    data = as_data(findings(verdict=None))

    assert data["ok"] is False
    assert data["lost"] is None


def test_lost_rows_are_counted():
    assert as_data(findings(verdict=LOST))["lost"] == 1


def test_table_shows_the_median_and_leaves_out_missing_values():
    console = Console(width=100, record=True, file=open("/dev/null", "w"))  # noqa: SIM115
    console.print(as_table(findings(scale_to_one_s=None)))
    console.file.close()

    shown = console.export_text()

    assert "200" in next(line for line in shown.splitlines() if "median" in line)
    assert "forced down" not in shown
