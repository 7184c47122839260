"""A second unit on a machine changes nothing there, and takes over only after the first unit is gone."""

from __future__ import annotations

import dataclasses

import ops
import pytest
from ops import testing

import charm
import paths
from db_cluster import UnitBag
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, app_bag, on_disk, own_bag, relation, relation_of, state
from message_facts import has_facts

BLOCKED = ops.BlockedStatus(f"{APP}/0 already uses this machine: remove {APP}/1 and add a unit on another machine")


@pytest.fixture
def taken(machine: Machine) -> Machine:
    """A machine on which unit 0 serves, and where Juju now runs the hooks of unit 1."""
    machine.units(0, 1)
    machine.controllerd.serve()
    with machine.controllerd:
        machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    (machine.state_dir / "identity.json").write_text('{"cluster-uuid": "u-1"}')
    machine.controllerd.requests.clear()
    machine.systemd.calls.clear()
    machine.be_unit(1)
    return machine


def second() -> testing.State:
    return state(relation(FOUNDED), "10.0.0.4/24", leader=False)


@pytest.mark.parametrize("event", ["install", "start", "config_changed", "update_status", "stop", "remove"])
def test_a_second_unit_changes_nothing_on_the_machine_and_names_the_first(taken: Machine, event: str):
    before = taken.content()

    with taken.controllerd:
        given = state(None, "10.0.0.4/24", leader=False) if event in ("install", "remove") else second()
        out = taken.run(getattr(taken.context.on, event)(), given)

    assert out.unit_status == BLOCKED
    if event not in ("install", "remove"):
        assert own_bag(out) == UnitBag(refused=True)
        assert relation_of(out).local_app_data == relation_of(given).local_app_data
    assert (taken.content(), taken.systemd.calls, taken.controllerd.requests) == (before, [], [])


def test_leader_leaves_the_second_unit_out_of_the_map(taken: Machine):
    """The leader may have seen the second unit before it reported the conflict, and mapped it without an address."""
    seen = dataclasses.replace(FOUNDED, addresses={"0": "10.0.0.4"}, unresolved=("1",))
    taken.be_unit(0)
    taken.units(0, 1, 2)
    bags = {"unit1": UnitBag(refused=True), "unit2": UnitBag("2", "10.0.0.6")}

    out = taken.run(taken.context.on.update_status(), state(relation(seen, OWN, **bags), "10.0.0.4/24"))

    app = app_bag(out)
    assert (set(app.units), app.unresolved, app.departed) == ({"0", "2"}, (), ())
    assert app.generation == FOUNDED.generation + 1


def test_second_unit_as_leader_still_publishes_the_map(taken: Machine):
    taken.units(0, 1, 2)
    before = taken.content()
    peers = relation(FOUNDED, unit0=OWN, unit2=UnitBag("2", "10.0.0.6"))

    out = taken.run(taken.context.on.update_status(), state(peers, "10.0.0.4/24"))

    assert dict(app_bag(out).addresses) == {"0": "10.0.0.4", "2": "10.0.0.6"}
    assert (taken.content(), taken.systemd.calls, taken.controllerd.requests) == (before, [], [])


def test_second_unit_as_leader_leaves_an_app_bag_of_a_later_charm_unchanged(taken: Machine):
    later = dataclasses.replace(relation(), local_app_data={"schema": "99"})

    out = taken.run(taken.context.on.update_status(), state(later, "10.0.0.4/24"))

    assert (out.unit_status, relation_of(out).local_app_data) == (BLOCKED, {"schema": "99"})


def test_actions_of_the_second_unit_do_not_reach_the_first(taken: Machine):
    for action in ("rebuild-cluster", "stop-service", "get-cluster"):
        with taken.controllerd, pytest.raises(testing.ActionFailed, match=f"{APP}/0 already uses this machine"):
            taken.run(taken.context.on.action(action), second())

    assert (taken.systemd.calls, taken.controllerd.requests) == ([], [])


def test_a_unit_of_another_application_is_refused_too(taken: Machine):
    taken.context = testing.Context(charm.ControllerCharm, app_name="other", unit_id=0, charm_root=taken.charm_dir)
    taken.goal = None

    out = taken.run(taken.context.on.start(), state(relation(), "10.0.0.4/24"))

    assert has_facts(out.unit_status.message, f"{APP}/0", "this machine", "remove other/0")


def test_second_unit_does_not_affect_the_first(taken: Machine):
    taken.run(taken.context.on.start(), second())
    taken.be_unit(0)

    with taken.controllerd:
        out = taken.run(taken.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert (out.unit_status, taken.systemd.calls) == (ops.ActiveStatus("leader, 1/1 nodes"), [])


def test_once_the_first_unit_is_removed_the_second_one_works(taken: Machine):
    taken.be_unit(0)
    taken.run(taken.context.on.remove(), state(None))
    taken.be_unit(1)

    taken.run(taken.context.on.update_status(), second())

    assert taken.systemd.running
    assert f"({APP}/1)" in paths.UNIT_FILE.read_text()


@pytest.mark.parametrize("sign", ["Juju does not know it", "its charm is deleted"])
def test_data_of_a_force_removed_unit_is_kept_aside(taken: Machine, sign: str):
    """Juju ran no remove hook for it. Its controller id must not be used again."""
    if sign == "Juju does not know it":
        taken.units(1)
    else:
        text = paths.UNIT_FILE.read_text()
        paths.UNIT_FILE.write_text(text.replace(f" {taken.charm_dir}/dispatch", " /gone/charm/dispatch"))

    taken.run(taken.context.on.install(), state(None, "10.0.0.4/24", leader=False))
    taken.run(taken.context.on.start(), second())

    (kept,) = taken.root.glob("state.removed-*")
    assert (kept / "identity.json").exists()
    assert on_disk(taken).controller_id == "1"
