"""A leaving unit is removed only once a remaining unit has the data, or if no unit remains."""

from __future__ import annotations

import dataclasses
import itertools
import json
from types import SimpleNamespace

import ops
import pytest
from ops import testing

import hook_facts
import unit_status
from control_socket import Status
from controller.unit import hold
from db_cluster import AppBag
from dbaccessor.problems.catalogue import Code
from dbaccessor.status import Cluster, Member
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, relation, relation_of, state, with_relation
from message_facts import has_facts
from removal import handover, last_copy
from topology import Goal


def names(numbers: str) -> frozenset[str]:
    return frozenset(f"{APP}/{n}" for n in numbers)


def published(voters: str) -> AppBag:
    """The app bag in which these controllers, one digit each, were reported as the voters."""
    told = {"cluster-uuid": "u-1", "epoch": {"number": 1, "tag": "9f"}, "controller-id": "0", "role": "voter"}
    return dataclasses.replace(FOUNDED, db_state=json.dumps({**told, "last-index": 17, "voters": list(voters)}))


def node(voters: str, *, standbys: str = "", silent: str = "", leader: str | None = "0") -> Status:
    members = [
        Member(controller_id=i, role="voter" if i in voters else "stand-by", answers=i not in silent)
        for i in voters + standbys
    ]
    return Status(state="serving", cluster=Cluster(leader=leader, members=members))


def view(stay: str, status: Status | None, voters: str = "0") -> last_copy.View:
    return last_copy.View(f"{APP}/0", Goal(names(stay), names("012") - names(stay)), published(voters), status)


@pytest.mark.parametrize(
    ("seen", "may_go"),
    [
        pytest.param(view("", node("0")), True, id="no unit stays"),
        pytest.param(view("3", node("0")), False, id="the new unit has not joined"),
        pytest.param(view("3", node("0", standbys="3")), False, id="the new unit is no voter yet"),
        pytest.param(view("3", node("03")), True, id="the new unit is a voter"),
        pytest.param(view("3", node("03", silent="3")), False, id="the new voter is silent"),
        pytest.param(view("12", node("012")), True, id="one of three leaves"),
        pytest.param(view("2", node("012")), False, id="two of three leave"),
        pytest.param(view("2", node("012", silent="1")), True, id="the other leaving voter is silent"),
        pytest.param(view("2", node("012", silent="2")), False, id="the staying voter is silent"),
        pytest.param(view("12", node("012", silent="1")), False, id="the quorum needs it while a voter is down"),
        pytest.param(view("12", None, "012"), True, id="the broken unit is one of three"),
        pytest.param(view("12", node("0", leader=None), "012"), True, id="the cut-off unit is one of three"),
        pytest.param(view("2", None, "012"), False, id="the broken unit is one of two that leave"),
        pytest.param(view("3", None), False, id="the broken unit is the only voter"),
        pytest.param(view("3", node("03", leader=None)), False, id="no leader, and the new voter was never reported"),
        pytest.param(view("3", None, ""), False, id="no voters are known"),
    ],
)
def test_may_go_only_if_the_data_stays_or_no_unit_does(seen: last_copy.View, may_go: bool):
    assert last_copy.can_leave(seen) == may_go


def test_may_go_without_a_leader_only_if_every_quorum_has_a_voter_that_stays():
    for voters in ("0", "1", "01", "12", "012", "0123"):
        quorums = list(itertools.combinations(voters, len(voters) // 2 + 1))
        for stay in ("1", "2", "3", "12", "13", "23", "123"):
            is_kept = all(set(quorum) & set(stay) for quorum in quorums)
            assert last_copy.can_leave(view(stay, None, voters)) == is_kept, (voters, stay)


def test_may_go_after_a_forced_removal_but_not_while_goal_state_fails():
    waiting = view("3", node("0"))

    assert last_copy.can_leave(dataclasses.replace(waiting, goal=Goal(names("3"))))
    assert not last_copy.can_leave(dataclasses.replace(waiting, goal=None))


def test_a_staying_unit_counts_under_its_published_controller_id():
    app = dataclasses.replace(published("0"), units={"0": f"{APP}/0", "1": f"{APP}/7"}, departed=("8",))

    assert last_copy.View(f"{APP}/0", Goal(names("78")), app, None).staying == {"1", "1008"}


@pytest.mark.parametrize(
    ("seen", "level", "facts"),
    [
        (view("34", node("0")), "waiting", [f"{APP}/3, {APP}/4", "join", "add another unit"]),
        (view("3", None), "blocked", ["controllerd", "not responding", "journalctl -u ha-controller"]),
        (view("3", node("0", leader=None)), "blocked", ["no leader", "start", "other units"]),
        (dataclasses.replace(view("3", None), held_on="12"), "blocked", ["on purpose", "juju exec --machine 12"]),
        (dataclasses.replace(view("3", None), goal=None), "waiting", ["Juju", "which units are staying"]),
        (
            dataclasses.replace(view("3", node("0", standbys="3")), refusal="did not leave the cluster: busy"),
            "waiting",
            ["this unit", "not leave", "busy"],
        ),
    ],
)
def test_holding_status_gives_the_reason_and_the_remedy(seen: last_copy.View, level: str, facts: list[str]):
    status = unit_status.of(last_copy.explain_wait(seen, leaderless_seconds=60))

    assert status.name == level
    assert has_facts(status.message, "last copy", *facts)
    assert "--force" not in status.message
    assert len(status.message) <= 120, "`juju status` would truncate the remedy"


# The hook.


@pytest.fixture
def last(machine: Machine) -> testing.State:
    """The only member's unit is being removed, and a new unit stays."""
    given = state(relation(published("0"), OWN), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    (machine.state_dir / "identity.json").write_text(json.dumps({"cluster-uuid": "u-1", "state": "member"}))
    machine.controllerd.serve()
    machine.units(1, dying=(0,))
    return given


def test_stop_fails_at_its_deadline_and_leaves_controllerd_running(machine: Machine, last: testing.State):
    with machine.controllerd, pytest.raises(testing.errors.UncaughtCharmError, match=f"waiting for {APP}/1 to join"):
        machine.run(machine.context.on.stop(), last)

    assert machine.systemd.running
    assert "POST /leave" not in machine.controllerd.requests


def test_stop_fails_if_leave_fails_and_leaving_voters_hold_quorum(machine: Machine, last: testing.State):
    machine.units(2, dying=(0, 1))
    machine.controllerd.serve(members=3)
    machine.controllerd.leave = (200, {"left": False, "reason": "busy"})

    with machine.controllerd, pytest.raises(testing.errors.UncaughtCharmError, match="did not leave the cluster: busy"):
        machine.run(machine.context.on.stop(), last)

    assert machine.systemd.running


@pytest.mark.parametrize("ending", ["the new unit joins", "the application is removed", "the hold is released"])
def test_stop_waits_with_a_status_and_then_leaves(
    machine: Machine, last: testing.State, monkeypatch: pytest.MonkeyPatch, ending: str
):
    asked = itertools.count()

    def goal_state() -> Goal | None:
        if next(asked) == 3:
            hold.release(machine.state_dir)
            machine.units(dying=(0, 1)) if ending == "the application is removed" else machine.controllerd.serve(
                members=2
            )
        return machine.goal

    monkeypatch.setattr(hook_facts, "goal_state", goal_state)
    monkeypatch.setattr(handover, "DEADLINE_SECONDS", 60.0)
    monkeypatch.setattr(handover, "POLL_SECONDS", 0.0)
    if ending == "the hold is released":
        hold.hold(machine.state_dir)

    with machine.controllerd:
        out = machine.run(machine.context.on.stop(), last)

    *_, while_waiting, while_leaving = machine.context.unit_status_history
    reason = "juju exec --machine" if ending == "the hold is released" else f"waiting for {APP}/1 to join"
    assert reason in while_waiting.message
    assert while_leaving == unit_status.of(Code.LEAVING())
    assert machine.controllerd.requests.count("POST /leave") == 1
    assert out.unit_status == ops.MaintenanceStatus("controllerd stopped")
    assert not machine.systemd.running


@pytest.mark.parametrize(("leaderless_seconds", "levels"), [(3, ["waiting"]), (20, ["waiting", "blocked"])])
def test_unit_is_blocked_only_if_an_election_takes_too_long(
    machine: Machine, last: testing.State, monkeypatch: pytest.MonkeyPatch, leaderless_seconds: int, levels: list[str]
):
    pauses = []

    def sleep(seconds: float) -> None:
        pauses.append(seconds)
        if sum(pauses) >= leaderless_seconds:
            machine.controllerd.serve(members=2)

    monkeypatch.setattr(handover, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=sleep))
    monkeypatch.setattr(handover, "DEADLINE_SECONDS", 60.0)
    machine.controllerd.serve(members=2, leader=None)

    with machine.controllerd:
        machine.run(machine.context.on.stop(), last)

    assert [status.name for status in machine.context.unit_status_history if "last copy" in status.message] == levels
    assert not machine.systemd.running


@pytest.mark.parametrize("dying", [(0,), (0, 1)])
def test_voter_leaves_without_waiting_for_a_pending_unit(machine: Machine, last: testing.State, dying):
    machine.units(*{1, 2, 3}.difference(dying), dying=dying)
    machine.controllerd.serve(members=3)

    with machine.controllerd:
        machine.run(machine.context.on.stop(), last)

    assert machine.controllerd.requests.count("POST /leave") == 1
    assert not machine.systemd.running


def test_a_unit_without_data_does_not_wait(machine: Machine, last: testing.State):
    (machine.state_dir / "identity.json").unlink()

    assert machine.run(machine.context.on.stop(), last).unit_status == ops.MaintenanceStatus("controllerd stopped")


def test_relation_broken_waits_too_because_juju_4_may_not_wait_for_stop(machine: Machine, last: testing.State):
    with machine.controllerd, pytest.raises(testing.errors.UncaughtCharmError, match=f"waiting for {APP}/1 to join"):
        machine.run(machine.context.on.relation_broken(relation_of(last)), last)

    assert machine.systemd.running


def test_no_later_hook_waits_once_relation_broken_released_the_unit(machine: Machine, last: testing.State):
    """Without the app bag, the hook stop could not tell that the other voters have the data."""
    given = with_relation(last, local_app_data=relation(published("012")).local_app_data)
    machine.units(1, 2, dying=(0,))

    machine.run(machine.context.on.relation_broken(relation_of(given)), given)
    machine.run(machine.context.on.stop(), state(None))
    out = machine.run(machine.context.on.remove(), state(None))

    assert not machine.systemd.running
    assert out.unit_status.message.startswith(f"data kept in {machine.state_dir}.removed-")


def test_remedy_fits_while_three_replacements_are_joining():
    status = unit_status.of(last_copy.explain_wait(view("345", node("0")), leaderless_seconds=0))

    assert has_facts(status.message[:120], "last copy", "to join", "add another unit")
