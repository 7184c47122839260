"""Two of three units are replaced while a related application writes."""

import re
from pathlib import Path

import pytest
import related_writer
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def related(three_units: Deployment, tmp_path_factory: pytest.TempPathFactory) -> Deployment:
    three_units.stop_writing()
    related_writer.relate(three_units, three_units.charm, tmp_path_factory.mktemp("notebook"))
    return three_units


def choose_survivor(deployment: Deployment) -> tuple[str, set[str]]:
    """Return the unit that stays and the two that leave, one of which is the leader unit."""
    units = set(deployment.units())
    survivor = max(units - {deployment.leader_unit()})
    return survivor, units - {survivor}


def voter_counts(deployment: Deployment, unit: str) -> list[int]:
    """Return the size of each set of voters that the unit has logged."""
    journal = deployment.on(unit, "journalctl", "-u", "ha-controller")
    return [len(voters.split(", ")) for voters in re.findall(r"new db-state: role \S+, voters (.+), index", journal)]


def test_replacing_units_as_documented_keeps_three_voters(related: Deployment, tmp_path: Path):
    survivor, leaving = choose_survivor(related)
    earlier = len(voter_counts(related, survivor))

    with related_writer.writing(related, tmp_path):
        related.juju.add_unit(APP, num_units=2)
        related.wait("five active units", lambda units: sum(unit.is_active for unit in units.values()) == 5)
        related.juju.remove_unit(*leaving)
        related.wait("the old units are gone", leaving.isdisjoint)
        related.settle(3)

    assert min(voter_counts(related, survivor)[earlier:]) >= 3


def test_application_writes_while_units_are_replaced_back_to_back(related: Deployment, tmp_path: Path):
    _, leaving = choose_survivor(related)

    with related_writer.writing(related, tmp_path):
        related.juju.add_unit(APP, num_units=2)
        related.juju.remove_unit(*leaving)
        related.wait("the old units are gone", leaving.isdisjoint)
        related.settle(3)


def test_application_writes_while_running_units_are_forced_out_for_a_stuck_one(related: Deployment, tmp_path: Path):
    juju = related.juju
    survivor, leaving = choose_survivor(related)

    with related_writer.writing(related, tmp_path):
        stuck = add_stuck_unit(related)
        if juju.version().major < 4:
            juju.remove_unit(*leaving, force=True)
        else:  # On Juju 4, `remove-unit --force` leaves no time for hooks.
            juju.cli("remove-machine", "--force", "--no-prompt", *(related.units()[unit].machine for unit in leaving))
        related.wait("the old units are gone", leaving.isdisjoint)
        until("the remaining unit serves alone", lambda: "1/1 nodes" in related.message(survivor))
        juju.remove_unit(stuck, force=True)
        if ON_LOCALJUJU:
            juju.model_config({"provisioning-delay": "0"})
        juju.add_unit(APP, num_units=2)
        related.wait("the stuck unit is gone", lambda units: stuck not in units)
        related.settle(3)

    cluster = related.action(survivor, "get-cluster")
    assert (cluster["health"], cluster["epoch"]) == ("healthy", "1")


def add_stuck_unit(deployment: Deployment) -> str:
    """Add a unit whose machine never starts its agent, and return its name."""
    juju, old_units = deployment.juju, set(deployment.units())
    if ON_LOCALJUJU:
        juju.model_config({"provisioning-delay": "1h"})
    juju.add_unit(APP)
    (stuck,) = set(deployment.units()) - old_units
    if not ON_LOCALJUJU:

        def is_created() -> bool:
            status = juju.status()
            machine = status.machines.get(status.apps[APP].units[stuck].machine)
            deployment.machines.learn(status)
            return machine is not None and machine.instance_id not in ("", "pending")

        until("a container", is_created)
        deployment.machines.power_off(stuck)
    return stuck
