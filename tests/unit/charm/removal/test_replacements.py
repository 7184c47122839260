"""A voter that is being removed keeps its vote until its replacement can take it over."""

import dataclasses
import itertools
import json

import pytest

import hook_facts
from control_socket import Status
from dbaccessor.status import Cluster, Member
from fakes.charm_machine import APP, FOUNDED, OWN, relation, state
from message_facts import has_facts
from removal import handover, last_copy, replacements
from topology import Goal

PUBLISHED = dataclasses.replace(FOUNDED, addresses={i: f"10.0.0.{4 + int(i)}" for i in "0129"})


def names(numbers):
    return frozenset(f"{APP}/{n}" for n in numbers)


def view(staying, voters="012", standbys="", spares="", silent="", unhealthy="", lag=0, leader="1"):
    """Return what unit 0 sees. Each argument has one digit for each controller."""
    roles = dict.fromkeys(voters, "voter") | dict.fromkeys(standbys, "stand-by") | dict.fromkeys(spares, "spare")
    members = [
        Member(
            controller_id=i,
            role=role,
            answers=i not in silent,
            problem="it stores no entries" if i in unhealthy else "",
            here=i == "0",
            leader=i == leader,
            lag=None if i in spares else lag,
        )
        for i, role in roles.items()
    ]
    node = Status(state="serving", cluster=Cluster(leader=leader, members=members))
    return last_copy.View(f"{APP}/0", Goal(names(staying), names("0")), PUBLISHED, node)


@pytest.mark.parametrize(
    ("seen", "awaited"),
    [
        pytest.param(view("123"), "3", id="one of three is replaced"),
        pytest.param(view("234"), "34", id="two of three are replaced"),
        pytest.param(view("234", standbys="3"), "4", id="one of two replacements has joined"),
        pytest.param(view("23"), "3", id="two voters share one replacement"),
        pytest.param(view("123", spares="3"), "3", id="the replacement has no data yet"),
        pytest.param(view("123", standbys="3", lag=None), "3", id="the replacement is receiving a snapshot"),
        pytest.param(view("123", standbys="3", lag=5000), "3", id="the replacement is catching up"),
        pytest.param(view("123", standbys="3", lag=5), "", id="the replacement is ready"),
        pytest.param(view("1234", standbys="3"), "", id="a stand-by can take over"),
        pytest.param(view("1249", standbys="9", silent="9"), "4", id="the stand-by has failed"),
        pytest.param(view("12"), "", id="scaling down"),
        pytest.param(view("123", spares="3", silent="3"), "3", id="the replacement has only just joined"),
        pytest.param(view("129", standbys="9", silent="9"), "", id="scaling down with a failed stand-by"),
        pytest.param(view("129", standbys="9", unhealthy="9"), "", id="scaling down with an unhealthy stand-by"),
        pytest.param(view("129", spares="9", silent="9"), "", id="scaling down with a failed spare"),
        pytest.param(view(""), "", id="the application is removed"),
        pytest.param(view("14", voters="123", standbys="0"), "", id="this unit is not a voter"),
    ],
)
def test_voter_waits_only_for_replacements_that_restore_fault_tolerance(seen, awaited):
    assert replacements.awaited_units(seen, replacements.failed_members(seen)) == names(awaited)


def test_status_names_the_replacements_and_the_deadline():
    wait = replacements.Wait(now=100, wall_time=3600)

    status = wait.status(view("234"), 699)

    assert status is not None
    assert status.name == "waiting"
    assert has_facts(status.message, f"{APP}/3, {APP}/4", "vote", "01:10 UTC")
    assert wait.status(view("234"), 700) is None


@pytest.mark.parametrize("change", [{"node": None}, {"goal": None}, {"node": view("", leader=None).node}])
def test_wait_outlasts_an_election_but_not_a_lost_quorum(change):
    wait = replacements.Wait(0, 0)
    uncertain = dataclasses.replace(view("123"), **change)
    assert wait.status(view("123"), 100) is not None

    assert wait.status(uncertain, 105) is not None
    assert wait.status(uncertain, 100 + replacements.LEADERLESS_SECONDS) is None


def test_hook_that_starts_during_an_election_waits_only_for_unpublished_units():
    assert replacements.Wait(0, 0).status(view("123", leader=None), 0) is not None
    assert replacements.Wait(0, 0).status(view("12", leader=None), 0) is None


def test_replacement_that_lags_behind_later_is_still_awaited():
    wait = replacements.Wait(0, 0)
    assert wait.status(view("129"), 0) is not None

    assert wait.status(view("129", standbys="9", unhealthy="9"), 60) is not None


def test_unit_that_was_removed_by_force_does_not_wait():
    forced = dataclasses.replace(view("123"), goal=Goal(names("123")))

    assert replacements.Wait(0, 0).status(forced, 0) is None


def test_stopped_service_has_no_vote_to_keep():
    held = dataclasses.replace(view("123"), node=None, held_on="0")

    assert replacements.Wait(0, 0).status(held, 0) is None


def test_stop_keeps_the_vote_but_not_the_leadership_until_the_replacement_has_joined(machine, monkeypatch):
    before = state(relation(PUBLISHED, OWN), "10.0.0.4/24")
    machine.run(machine.context.on.start(), before)
    (machine.state_dir / "identity.json").write_text(json.dumps({"cluster-uuid": "u-1", "state": "member"}))
    machine.controllerd.serve(members=3)
    machine.units(1, 2, 3, dying=(0,))
    polls = itertools.count()

    def goal_state():
        assert "POST /leave" not in machine.controllerd.requests
        if next(polls) == 3:
            machine.controllerd.serve(members=4)
        return machine.goal

    monkeypatch.setattr(hook_facts, "goal_state", goal_state)
    monkeypatch.setattr(replacements, "DEADLINE_SECONDS", 60.0)
    monkeypatch.setattr(handover, "POLL_SECONDS", 0.0)

    with machine.controllerd:
        machine.run(machine.context.on.stop(), before)

    assert has_facts(machine.context.unit_status_history[-1].message, f"waiting for {APP}/3", "vote")
    assert machine.controllerd.requests.count("POST /switchover") == 1
    assert machine.controllerd.requests.count("POST /leave") == 1
