"""An observer measures a lease's expiry from the first response that showed the row in its current state."""

from __future__ import annotations

import dataclasses

import pytest

from controller.leases import Key, Token
from controller.leases.observed_state import ObservedState
from controller.leases.store import Changes, Heartbeat, Row

KEY = Key("singular-controller", "m", "m")
ROW = Row(KEY, "1", "theirs", Token(0, 4), 7, 5000, 0)


def seen(*rows: Row, at: float = 10.0) -> ObservedState:
    made = ObservedState("mine")
    made.set_epoch("epoch")
    made.record_changes(Changes(rows, 1, complete=True), at)
    return made


def test_unchanged_row_is_free_after_its_duration():
    observed = seen(ROW)
    for at, complete in ((12.0, False), (13.0, True), (14.0, False)):
        observed.record_changes(Changes((ROW,), 1, complete=complete), at)
    assert observed.free_at(KEY) == 15


def test_changed_row_restarts_the_expiry():
    changes = ({"renewals": 8}, {"token": Token(0, 5)}, {"incarnation": "another"}, {"token": Token(1, 4)})
    for changed in changes:
        observed = seen(ROW)
        observed.record_row(KEY, dataclasses.replace(ROW, **changed), 12.0)
        assert observed.free_at(KEY) == 17


def heard(observed: ObservedState, beats: int, at: float, *, by: str = "theirs") -> None:
    heartbeats = (Heartbeat(by, beats, 0),) if beats else ()
    observed.record_changes(Changes((), 1, complete=False, heartbeats=heartbeats), at)


def test_heartbeat_of_the_holder_restarts_the_expiry():
    observed = seen(ROW)
    for beats, at, free_at in ((1, 11.0, 16.0), (1, 12.0, 16.0), (2, 13.0, 18.0), (2, 17.9, 18.0)):
        heard(observed, beats, at)
        assert observed.free_at(KEY) == free_at
    heard(observed, 9, 17.9, by="another")
    assert observed.free_at(KEY) == 22.9, "a heartbeat that is gone has changed"


def test_expiry_counts_from_a_claim_after_the_last_heartbeat():
    observed = seen()
    heard(observed, 7, 1.0)
    observed.record_row(KEY, ROW, 12.0)
    assert observed.free_at(KEY) == 17


def test_beats_in_a_claim_answer_restart_the_expiry():
    observed = seen(ROW)
    heard(observed, 3, 10.0)
    observed.record_row(KEY, dataclasses.replace(ROW, beats=4), 14.9)
    assert observed.free_at(KEY) == pytest.approx(19.9)
    row = observed.row(KEY)
    assert row is not None and row.beats == 4


def test_expiry_uses_the_duration_of_the_row():
    observed = seen(ROW)
    observed.record_row(KEY, dataclasses.replace(ROW, renewals=8, duration_ms=60_000), 12.0)
    assert observed.free_at(KEY) == 72


def test_unheld_or_own_lease_is_free_immediately():
    for row in (dataclasses.replace(ROW, holder="", incarnation=""), dataclasses.replace(ROW, incarnation="mine")):
        assert seen(row).free_at(KEY) == 0
    assert seen().free_at(KEY) == 0


def test_new_epoch_clears_all_sightings():
    observed = seen(ROW)
    observed.set_epoch("epoch")
    assert observed.complete and observed.row(KEY) == ROW
    observed.set_epoch("the next")
    assert not observed.complete and observed.row(KEY) is None and observed.mark == 0


def test_complete_answer_removes_absent_rows():
    observed = seen(ROW)
    observed.record_changes(Changes((), 0, complete=True), 12.0)
    assert observed.rows() == []


def test_a_claim_answer_without_a_row_frees_the_lease():
    observed = seen(ROW)
    observed.record_row(KEY, None, 12.0)
    assert (observed.row(KEY), observed.free_at(KEY)) == (None, 0)
