"""An operator stops a unit's controllerd, and it stays stopped until the operator starts it again."""

from __future__ import annotations

import ops
import pytest
from ops import testing

import paths
import workload
from controller.unit import hold
from fakes.charm_machine import FOUNDED, OWN, Machine, own_bag, relation, state
from options import Options

HELD = ops.MaintenanceStatus("controllerd was stopped on purpose; to start it: juju run control/0 start-service")


@pytest.fixture
def stopped(machine: Machine) -> testing.State:
    """The state after a unit that served was stopped by the action."""
    machine.controllerd.serve()
    with machine.controllerd:
        served = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    assert machine.systemd.running
    return machine.run(machine.context.on.action("stop-service"), served)


def test_no_hook_starts_a_held_service(machine: Machine, stopped: testing.State):
    out = stopped
    for event in ("config_changed", "start", "update_status", "upgrade_charm"):
        assert (machine.systemd.running, out.unit_status, out.app_status) == (False, HELD, HELD)
        out = machine.run(getattr(machine.context.on, event)(), out)

    assert not machine.systemd.running


def test_refresh_waits_only_a_limited_time_for_a_held_unit(machine: Machine, stopped: testing.State):
    held = own_bag(stopped)
    machine.controllerd.serve()
    with machine.controllerd:
        out = machine.run(machine.context.on.action("start-service"), stopped)

    assert (held.code, held.serves_with) == ("", "")
    assert own_bag(out).code


def test_refresh_during_a_hold_takes_effect_on_start(machine: Machine, stopped: testing.State):
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    out = machine.run(machine.context.on.upgrade_charm(), stopped)
    assert workload.restart_pending_seconds() is not None

    machine.run(machine.context.on.action("start-service"), out)

    assert (machine.systemd.running, workload.restart_pending_seconds()) == (True, None)


def test_start_service_ends_the_hold(machine: Machine, stopped: testing.State):
    machine.controllerd.serve()
    with machine.controllerd:
        out = machine.run(machine.context.on.action("start-service"), stopped)

    assert machine.context.action_results == {"result": "controllerd is running"}
    assert (machine.systemd.running, out.unit_status) == (True, ops.ActiveStatus("leader, 1/1 nodes"))


def test_manual_hold_stops_the_service_at_the_next_hook(machine: Machine):
    given = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    (machine.state_dir / hold.FILE_NAME).touch()

    out = machine.run(machine.context.on.update_status(), given)

    assert (machine.systemd.running, out.unit_status) == (False, HELD)


def test_a_unit_that_leaves_while_it_is_held_is_not_started(machine: Machine, stopped: testing.State):
    machine.units(dying=(0,))
    out = machine.run(machine.context.on.config_changed(), stopped)

    machine.run(machine.context.on.stop(), out)

    assert not machine.systemd.running


def test_systemd_does_not_start_a_held_service(machine: Machine):
    workload.install(machine.charm_dir, "control/0", Options())

    assert f"\nAssertPathExists=!{machine.state_dir / hold.FILE_NAME}\n" in paths.UNIT_FILE.read_text()


def test_get_cluster_on_a_held_unit_suggests_start_service(machine: Machine, stopped: testing.State):
    with pytest.raises(testing.ActionFailed, match="juju run control/0 start-service"):
        machine.run(machine.context.on.action("get-cluster"), stopped)


def test_a_service_that_does_not_stop_fails_the_action(machine: Machine):
    given = machine.run(machine.context.on.start(), state(relation(FOUNDED, OWN), "10.0.0.4/24"))
    machine.systemd.refuses = True

    with pytest.raises(testing.ActionFailed, match="may still be running: stop failed"):
        machine.run(machine.context.on.action("stop-service"), given)
