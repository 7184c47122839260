"""demo.picture: every controller, fault and wait of a run is drawn, and no text can become markup."""

from __future__ import annotations

from xml.etree import ElementTree as ET

import pytest

from demo import picture
from demo.history import Attempt
from demo.picture import Mark

SVG = "{http://www.w3.org/2000/svg}"
MARKS = [Mark(0.0, "One <unit>"), Mark(5.0, "scripts/localjuju kill controller/0", is_fault=True), Mark(8.0, "The end")]
EVENTS = [
    {"event": "members", "at": 0.0, "leader": "0", "roles": {"0": "voter", "10": "stand-by", "2": "voter"}},
    {"event": "members", "at": 5.5, "leader": "2", "roles": {"0": "voter", "10": "voter", "2": "voter"}},
    {"event": "write", "number": 1, "outcome": "acknowledged", "sent": 1.0, "done": 1.01},
    {"event": "write", "number": 2, "outcome": "refused", "sent": 5.0, "done": 5.2},
    {"event": "write", "number": 3, "outcome": "acknowledged", "sent": 5.3, "done": 5.5},
]


def test_wait_runs_from_the_first_attempt_to_the_acknowledgement():
    attempts = [
        Attempt(1, "acknowledged", 1.0, 1.25),
        Attempt(2, "refused", 9.0, 9.5),
        Attempt(3, "indefinite", 9.5, 10.0),
        Attempt(4, "acknowledged", 10.0, 11.0),
    ]

    assert picture.waits(attempts) == [(1.0, 1.25), (9.0, 11.0)]


def test_the_picture_has_each_controller_in_order_and_each_fault():
    root = ET.fromstring(picture.svg(EVENTS, MARKS))

    words = [text.text for text in root.iter(f"{SVG}text")]
    assert [w for w in words if w.startswith("controller ")] == ["controller 0", "controller 2", "controller 10"]
    assert [w for w in words if w[:3] in ("1. ", "2. ")] == ["1. One <unit>", "2. The end"]
    faults = {line.findtext(f"{SVG}title") for line in root.iter(f"{SVG}line")} - {None}
    assert faults == {"scripts/localjuju kill controller/0"}


@pytest.mark.parametrize(("lost", "says"), [(0, "0 of them were lost"), (None, "they could not be counted")])
def test_page_reports_failed_checks_and_lost_rows(lost: int | None, says: str):
    checks = [{"name": "a <b>", "ok": False, "detail": "late"}]
    report = {"ok": False, "acknowledged": 7, "lost": lost, "checks": checks}

    drawn = picture.page(picture.svg(EVENTS, MARKS), report)

    assert "<h1>Something did not hold</h1>" in drawn
    assert f"7 rows were acknowledged, and {says}." in drawn
    assert '<li class="failed">Failed: a &lt;b&gt;: late</li>' in drawn
    assert "<svg" in drawn


def test_a_run_without_events_cannot_be_drawn():
    with pytest.raises(ValueError, match="nothing has happened"):
        picture.svg([], [])
