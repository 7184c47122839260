"""A member whose unit was removed before any leader unit published it departs, but only on a complete view."""

from __future__ import annotations

import dataclasses
import json

import pytest

import hook_facts
from db_cluster import UnitBag
from dbaccessor.state.identity import Known, Members
from dbaccessor.state.store import Store
from fakes.charm_machine import APP, AUTHORITY, FOUNDED, OWN, SECRET, Machine, app_bag, on_disk, relation, state

UNPUBLISHED = Known("3", "controller-3-9", "10.0.0.7", "spare")
DB_STATE = {
    "cluster-uuid": "u-1",
    "epoch": {"number": 1, "tag": "9f"},
    "controller-id": "1",
    "role": "voter",
    "last-index": 17,
    "voters": ["0", "1"],
}
PEER = UnitBag("1", "10.0.0.5", db_state=json.dumps(DB_STATE))


def record_members(machine: Machine, *others: Known, cluster_uuid: str = "u-1") -> None:
    voters = (Known(i, f"controller-{i}-7", role="voter") for i in "01")
    Store(machine.state_dir).save_members(Members(known=(*voters, *others)))
    (machine.state_dir / "identity.json").write_text(json.dumps({"cluster-uuid": cluster_uuid, "state": "member"}))


def run_hook(machine: Machine, app=FOUNDED, **peers: UnitBag):
    before = state(relation(app, OWN, **{"unit1": PEER, **peers}), "10.0.0.4/24")
    return machine.run(machine.context.on.update_status(), dataclasses.replace(before, secrets={SECRET}))


@pytest.fixture(autouse=True)
def unpublished_member(machine: Machine) -> None:
    record_members(machine, UNPUBLISHED)
    machine.units(0, 1)


@pytest.mark.parametrize("unresolved", [(), ("3",)], ids=["never listed", "listed as pending"])
def test_member_without_a_unit_departs(machine: Machine, unresolved):
    app = app_bag(run_hook(machine, dataclasses.replace(FOUNDED, unresolved=unresolved)))

    assert (app.departed, app.unresolved, app.addresses) == (("3",), (), FOUNDED.addresses)
    assert on_disk(machine).departed == ("3",)


def test_departure_rotates_the_ca_once(machine: Machine):
    first = run_hook(machine)
    second = machine.run(machine.context.on.update_status(), first)

    assert app_bag(second).pki.authority == app_bag(first).pki.authority != AUTHORITY.id


@pytest.mark.parametrize(
    ("alive", "dying", "peers"),
    [
        pytest.param((3,), (), {}, id="its unit is not visible"),
        pytest.param((), (3,), {}, id="its unit is leaving"),
        pytest.param((4,), (), {}, id="a pending unit may bring its volume"),
        pytest.param((), (4,), {}, id="a leaving unit may have its volume"),
        pytest.param((4,), (), {"unit4": UnitBag()}, id="a unit has not published its id"),
        pytest.param((4,), (), {"unit4": UnitBag("3", "10.0.0.8")}, id="another unit has its volume"),
        pytest.param((), (), {"unit1": dataclasses.replace(PEER, former_members=("1", "3"))}, id="volumes are awaited"),
        pytest.param((), (), {"unit1": dataclasses.replace(PEER, schema=2)}, id="a databag has a newer schema"),
    ],
)
def test_member_stays_while_a_unit_may_be_running_it(machine: Machine, alive, dying, peers):
    machine.units(0, 1, *alive, dying=dying)

    assert app_bag(run_hook(machine, **peers)).departed == ()


def test_member_stays_while_goal_state_fails(machine: Machine):
    machine.goal = None

    assert app_bag(run_hook(machine)).departed == ()


def test_member_that_joins_after_goal_state_was_read_stays(machine: Machine, monkeypatch):
    def goal_state():
        record_members(machine, UNPUBLISHED)
        return machine.goal

    record_members(machine)
    monkeypatch.setattr(hook_facts, "goal_state", goal_state)

    assert app_bag(run_hook(machine)).departed == ()


@pytest.mark.parametrize(
    ("member", "cluster_uuid"),
    [
        pytest.param(UNPUBLISHED, "u-2", id="another cluster's data"),
        pytest.param(Known("3", "controller-3-9", role="voter", dropped=True), "u-1", id="dropped by a restore"),
        pytest.param(Known("3", "controller-3-9"), "u-1", id="only a row in recovered data"),
    ],
)
def test_id_from_old_data_remains_available_to_a_new_unit(machine: Machine, member: Known, cluster_uuid: str):
    record_members(machine, member, cluster_uuid=cluster_uuid)

    assert app_bag(run_hook(machine)).departed == ()


def test_conf_names_the_unit_and_reports_its_removal_while_the_departure_waits(machine: Machine):
    machine.units(0, 1, 4, dying=(3,))
    run_hook(machine)
    assert (on_disk(machine).leaving, on_disk(machine).removed) == (("3",), ())

    machine.units(0, 1, 4)
    run_hook(machine)

    assert (on_disk(machine).leaving, on_disk(machine).removed) == ((), ("3",))
    assert on_disk(machine).units["3"] == f"{APP}/3"
