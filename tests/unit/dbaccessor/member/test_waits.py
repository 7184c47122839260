"""`StatusRecord`: the worker's state, waits, leader changes and last handover."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from dbaccessor.member.policy import actions
from dbaccessor.member.proxy.listener import CannotListen
from dbaccessor.member.waits import LAST_HANDOVER, Problems, StatusRecord
from dbaccessor.problems import phrases
from dbaccessor.problems.catalogue import Code
from dbaccessor.status import Handover

QUIET = Problems(None, None, None, {})


def test_ready_seconds_is_measured_again_after_each_interruption(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    now = 100.0
    monkeypatch.setattr("dbaccessor.member.waits.time.monotonic", lambda: now)
    status_record = StatusRecord(tmp_path)
    assert status_record.section().ready_seconds is None
    now = 102.0
    status_record.set_state("starting", "a beginning")
    now = 103.5
    status_record.set_state("serving", "all is well")
    now = 110.0
    status_record.set_state("serving", "all is still well")
    assert status_record.section().ready_seconds == 3.5

    status_record.set_state("reconfiguring", "alone")
    now = 111.0
    status_record.set_state("serving", "again")
    assert status_record.section().ready_seconds == 1.0


def test_leader_changes_ignores_gaps_without_a_leader(tmp_path: Path):
    status_record = StatusRecord(tmp_path)
    for leader in ("", "a", "a", "", "a", "b", "", "a"):
        status_record.record_leader(leader)

    assert status_record.section().leader_changes == 2


def test_last_handover_survives_a_restart(tmp_path: Path):
    status_record = StatusRecord(tmp_path)
    assert status_record.section().last_handover is None
    status_record.record_handover(Handover("kept-vote", 0.25))

    told = StatusRecord(tmp_path).section().last_handover
    assert (told.result, told.seconds) == ("kept-vote", 0.25)
    assert told.at.endswith("Z")


@pytest.mark.parametrize("content", [b"", b"{", b'{"result": 1}', b'{"result": "\xff"}'])
def test_damaged_last_handover_file_is_ignored(tmp_path: Path, content: bytes):
    (tmp_path / LAST_HANDOVER).write_bytes(content)

    assert StatusRecord(tmp_path).section().last_handover is None


def test_last_handover_is_reported_even_if_it_cannot_be_saved(tmp_path: Path):
    status_record = StatusRecord(tmp_path / "not there")
    status_record.record_handover(Handover("done", 0.1))

    assert status_record.section().last_handover.result == "done"


@pytest.mark.parametrize(
    ("action", "leader", "announced", "state"),
    [
        (actions.Serve("all is well"), True, True, "serving"),
        (actions.Serve("all is well"), True, False, "starting"),
        (actions.Serve("a rival epoch serves too", is_split=True), True, True, "waiting"),
        (actions.Serve("an election is under way"), False, True, "serving"),
        (actions.Serve("an election is under way"), False, False, "starting"),
        (actions.Wait("quorum", Code.ELECTION()), False, True, "waiting"),
        (actions.Wait("conf", Code.CONF_REJECTED(detail="it is torn")), True, True, "serving"),
        (actions.Wait("conf", Code.CONF_REJECTED(detail="it is torn")), True, False, "starting"),
        (actions.Start("there is data"), True, True, "starting"),
    ],
)
def test_state_follows_from_the_decided_action(
    tmp_path: Path, action: actions.Action, leader: bool, announced: bool, state: str
):
    status_record = StatusRecord(tmp_path)
    status_record.record_decision(action, QUIET, leader=leader, running=True, announced=announced)

    assert status_record.state == state


def test_problems_are_listed_among_the_waits_in_order(tmp_path: Path):
    status_record = StatusRecord(tmp_path)
    problems = Problems(
        listen=CannotListen("10.6.6.1", 17666, OSError(errno.EADDRINUSE, "in use")),
        disk=Code.DISK_FULL(directory="/var", mib=24),
        certificate=None,
        distrusted={"2": "its clock is wrong"},
        registry="its row is refused",
        restart="no address",
    )
    status_record.record_decision(
        actions.Wait("address", Code.BINDING_EMPTY()), problems, leader=False, running=False, announced=False
    )

    waits = status_record.section().waits
    assert [w.for_ for w in waits] == ["listen", "disk", "address", "restart", "certificate of 2", "registry"]


@pytest.mark.parametrize("unreachable", [True, False])
def test_unreachable_controller_reports_its_address_instead_of_lost_quorum(tmp_path: Path, unreachable: bool):
    status_record = StatusRecord(tmp_path)
    listen = CannotListen("10.6.6.1", 17666, OSError(errno.EADDRNOTAVAIL, "…")) if unreachable else None
    wait = actions.Wait("leader", Code.NO_QUORUM(names="controllers 1, 2", count=2))

    status_record.record_decision(
        wait, Problems(listen, None, None, {}, unreachable=unreachable), leader=False, running=True, announced=True
    )

    (told,) = status_record.section().waits
    assert told.reason == ("the address 10.6.6.1 is not on this machine" if unreachable else wait.reason)
    assert status_record.section().reason == told.reason


def test_a_refused_certificate_is_logged_once_with_its_remedy(tmp_path: Path, caplog: pytest.LogCaptureFixture):
    status_record, problems = StatusRecord(tmp_path), Problems(None, None, None, {"b": "untrusted"})

    status_record.show(problems.waits())
    status_record.show(problems.waits())

    assert [r.message for r in caplog.records if r.levelname == "WARNING"] == [
        f"member b: untrusted; {phrases.CHARM.trust}"
    ]


def test_unparsed_raft_messages_are_a_wait_that_advises_one_release():
    (wait,) = Problems(None, None, None, {}, unparsed="type 9 is unknown").waits()

    assert (wait.topic, wait.reason) == ("raft", "type 9 is unknown")
    assert "same release" in wait.remedy
