"""The hooks of a unit's removal, on that unit and on its peers."""

import dataclasses
import json

import ops
import pytest

from db_cluster import UnitBag
from fakes.charm_machine import APP, FOUNDED, OWN, Machine, app_bag, on_disk, relation, relation_of, state


def test_a_departing_unit_publishes_and_renders_nothing_not_even_as_leader(machine: Machine):
    machine.units(1, dying=(0,))
    given = state(relation(FOUNDED, unit1=UnitBag("1", "10.0.0.9")), "10.0.0.4/24")

    out = machine.run(machine.context.on.update_status(), given)

    assert relation_of(out) == relation_of(given)
    assert machine.content() == {}
    assert out.unit_status == ops.MaintenanceStatus("leaving the cluster")


def test_departing_unit_posts_unit_leaves_to_controllerd(machine: Machine):
    machine.units(1, dying=(0,))
    with machine.controllerd:
        machine.controllerd.serve()
        machine.run(machine.context.on.update_status(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))

    assert "POST /unit-leaves" in machine.controllerd.requests


@pytest.mark.parametrize("member", [True, False])
def test_departing_member_runs_after_reboot_until_it_has_left(machine: Machine, member: bool):
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
    machine.run(machine.context.on.start(), given)
    if member:
        (machine.state_dir / "identity.json").write_text(json.dumps({"cluster-uuid": FOUNDED.cluster_uuid}))
    machine.units(1, dying=(0,))
    machine.systemd.running = False
    machine.systemd.calls.clear()

    departing = machine.context.on.relation_departed(relation_of(given), remote_unit=1, departing_unit=0)
    machine.run(departing, given)
    started = ["start ha-controller.service"] if member else []
    assert machine.systemd.calls == started

    machine.systemd.running = False  # Once more, between two hooks.
    with machine.controllerd:
        machine.controllerd.serve(members=2)
        machine.run(machine.context.on.stop(), state(None))

    assert machine.systemd.calls == [*started * 2, *["stop ha-controller.service"] * member]
    assert machine.controllerd.requests[-1] == "POST /leave"


def test_unit_seeing_its_own_relation_departed_publishes_nothing(machine: Machine):
    machine.be_unit(1)
    machine.units(0, 1)  # Goal-state may be older than the event.
    peers = relation(FOUNDED, unit0=UnitBag("0", "10.0.0.9"))
    given = state(peers, "10.0.0.5/24")
    event = machine.context.on.relation_departed(peers, remote_unit=0, departing_unit=1)

    out = machine.run(event, given)

    assert relation_of(out).local_app_data == peers.local_app_data
    assert machine.content() == {}


def test_the_departure_of_another_unit_is_published_by_the_leader(machine: Machine):
    peers = relation(FOUNDED, OWN)
    event = machine.context.on.relation_departed(peers, remote_unit=1, departing_unit=1)

    out = machine.run(event, state(peers, "10.0.0.4/24"))

    assert app_bag(out).departed == ("1",)
    assert app_bag(out).addresses == {"0": "10.0.0.4"}
    assert on_disk(machine).departed == ("1",)


def test_stop_leaves_the_cluster_and_then_stops_the_service(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))
    machine.systemd.calls.clear()

    with machine.controllerd:
        out = machine.run(machine.context.on.stop(), state(None))

    assert machine.controllerd.requests == ["GET /status", "POST /drain", "POST /leave"]
    assert machine.systemd.calls == ["stop ha-controller.service"]
    leaving, stopped = ops.MaintenanceStatus("leaving the cluster"), ops.MaintenanceStatus("controllerd stopped")
    assert (machine.context.unit_status_history[-1], out.unit_status) == (leaving, stopped)


def test_stop_continues_when_controllerd_does_not_answer(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))

    machine.run(machine.context.on.stop(), state(None))

    assert not machine.systemd.running
    assert any("did not leave the cluster" in line.message for line in machine.context.juju_log)


def test_remove_uninstalls_the_service_and_puts_the_data_aside(machine: Machine):
    machine.run(machine.context.on.start(), state(relation(), "10.0.0.4/24"))
    (machine.state_dir / "precious").write_text("data")

    machine.run(machine.context.on.remove(), state(None))
    machine.run(machine.context.on.remove(), state(None))

    assert not machine.systemd.running
    (aside,) = machine.content()
    assert aside.startswith("state.removed-")
    assert aside.endswith("/precious")


def test_the_configuration_names_the_controllers_that_are_being_removed(machine: Machine):
    app = dataclasses.replace(
        FOUNDED, addresses={"0": "10.0.0.4", "1": "10.0.0.5"}, units={"0": f"{APP}/0", "1": f"{APP}/1"}
    )
    given = state(relation(app, OWN), "10.0.0.4/24", leader=False)
    machine.units(0, dying=(1,))
    machine.run(machine.context.on.update_status(), given)
    leaving = on_disk(machine).leaving
    machine.units(0, 1)
    machine.run(machine.context.on.update_status(), given)

    assert (leaving, on_disk(machine).leaving) == (("1",), ())


def test_relation_broken_removes_nothing_while_the_goal_has_the_unit(machine: Machine):
    given = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    before = machine.content()

    machine.run(machine.context.on.relation_broken(relation_of(given)), given)

    assert machine.systemd.running
    assert machine.content() == before


def test_stop_leaves_the_cluster_even_if_the_app_bag_is_unreadable(machine: Machine):
    machine.run(machine.context.on.start(), state(None))
    damaged = dataclasses.replace(relation(), local_app_data={"schema": "99"})

    with machine.controllerd:
        machine.run(machine.context.on.stop(), state(damaged))

    assert machine.controllerd.requests[-1] == "POST /leave"
    assert not machine.systemd.running
