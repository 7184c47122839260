"""Machines fail and come back, with and without Juju. The tests form one scenario and share three units."""

import pytest
from deployment import APP, Deployment, until

pytestmark = pytest.mark.long


def test_a_dead_machine_shows_in_the_status_and_returns(three_units: Deployment):
    dead = three_units.leader_unit()
    other = min(set(three_units.units()) - {dead})

    three_units.machines.power_off(dead)
    until("2/3 nodes", lambda: "2/3 nodes" in three_units.message(other))
    three_units.check_rows(other)
    until("the application has no margin", lambda: "may lose 1" not in three_units.message())
    three_units.machines.power_on(dead)

    three_units.settle(3)
    three_units.check_rows(dead)


def test_all_machines_return_after_a_power_cut(three_units: Deployment):
    units, before = three_units.units(), three_units.started_at()

    three_units.machines.power_off(*units)
    three_units.machines.power_on(*units)

    three_units.wait_for_restarts(before)
    three_units.check_rows()


def test_the_cluster_survives_each_loss_and_a_power_cut_while_no_hook_runs(three_units: Deployment):
    units, machines = sorted(three_units.units()), three_units.machines

    def is_healthy() -> bool:
        return all("may lose 1" in three_units.try_on(unit, "hactl", "status").stdout for unit in units)

    machines.stop_juju(*units)
    for lost, other in zip(units, units[1:] + units[:1], strict=True):
        machines.power_off(lost)
        three_units.check_rows(other)
        machines.power_on(lost)
        until("three voters", is_healthy)
    machines.power_off(*units)
    machines.power_on(*units)
    until("three voters", is_healthy)
    three_units.check_rows(units[0])
    machines.start_juju(*units)

    three_units.settle(3)
    three_units.check_rows()


def test_the_last_unit_continues_when_two_lost_ones_are_removed_by_force(three_units: Deployment):
    last = max(set(three_units.units()) - {three_units.leader_unit()})
    lost = sorted(set(three_units.units()) - {last})
    # Losing the majority can lose the latest writes, so let the last unit catch up first.
    three_units.stop_writing()
    three_units.rows(last)

    three_units.machines.power_off(*lost)
    three_units.juju.remove_unit(*lost, force=True)
    three_units.settle(1)
    three_units.resume_writing()
    three_units.check_rows()

    three_units.juju.add_unit(APP, num_units=2)
    three_units.settle(3)
    three_units.check_rows()
