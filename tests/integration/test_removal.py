"""Units are removed one by one, without waiting, and by force. No acknowledged row is lost while a unit remains."""

import pytest
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU

from message_facts import has_facts


def add_slowly(app: Deployment, units: int = 1) -> None:
    """Add units whose machines are still being provisioned when the next command runs, as on any real cloud."""
    if ON_LOCALJUJU:
        app.juju.model_config({"provisioning-delay": "2s", "last-hooks": "1s"})
    app.juju.add_unit(APP, num_units=units)


@pytest.mark.parametrize(
    ("old", "new", "agents"), [(1, 1, "restarted"), pytest.param(3, 2, "as deployed", marks=pytest.mark.long)]
)
def test_all_units_are_removed_before_the_new_ones_have_joined(deployment: Deployment, old: int, new: int, agents: str):
    """If its agent has restarted, a unit leaves its peer relation before the stop hook, and Juju 4 does not wait."""
    deployment.deploy(old)
    leaving = set(deployment.units())
    if agents == "restarted":
        deployment.machines.stop_juju(*leaving)
        deployment.machines.start_juju(*leaving)
        deployment.settle(old)

    add_slowly(deployment, new)
    deployment.juju.remove_unit(*leaving)

    deployment.wait("the old units are gone", leaving.isdisjoint)
    deployment.settle(new)
    assert deployment.action(f"{APP}/leader", "get-cluster")["epoch"] == "1"
    assert "empty" not in deployment.message()
    deployment.check_rows()


@pytest.mark.long
def test_the_last_copy_holds_up_its_removal_until_the_operator_acts(deployment: Deployment):
    juju, first, second = deployment.juju, f"{APP}/0", f"{APP}/1"
    deployment.deploy(1)
    deployment.action(first, "stop-service")

    add_slowly(deployment)
    juju.remove_unit(first)
    deployment.wait("a blocked unit", lambda units: units[first].is_blocked)
    message = deployment.message(first)
    assert has_facts(message, "last copy", "stopped on purpose")
    remedy = message.partition(": juju ")[2]
    if ON_LOCALJUJU:  # Its `juju exec --machine` waits for the running hook.
        deployment.on(first, *remedy.partition(" sudo ")[2].split())
    else:
        juju.cli(*remedy.split())
    deployment.wait("the old unit is gone", lambda units: first not in units)
    deployment.settle(1)
    deployment.check_rows()

    # The alternative is to force the removal and lose the data.
    deployment.stop_writing()
    deployment.action(second, "stop-service")
    add_slowly(deployment)
    juju.remove_unit(second)
    deployment.wait("a blocked unit", lambda units: units[second].is_blocked)
    assert "last copy" in deployment.message(second)
    juju.remove_unit(second, force=True)
    until("the old unit is gone", lambda: second not in juju.status().apps[APP].units)
    until("the loss in the application status", lambda: "data lost" in deployment.message())
    (third,) = deployment.units()
    deployment.action(third, "accept-data-loss")
    deployment.settle(1)


@pytest.mark.long
def test_units_leave_in_order_down_to_none(deployment: Deployment):
    juju = deployment.juju
    deployment.deploy(3)

    last = max(set(deployment.units()) - {deployment.leader_unit()})
    juju.remove_unit(*set(deployment.units()) - {last})
    deployment.settle(1)
    deployment.check_rows()
    assert deployment.action(last, "get-cluster")["epoch"] == "1", "no reconfiguration was forced"

    juju.add_unit(APP)
    deployment.settle(2)
    juju.remove_unit(last)
    deployment.settle(1)
    deployment.check_rows()

    # A unit that is still being provisioned does not block the removal of the application.
    add_slowly(deployment)
    juju.remove_application(APP)
    until("the application is gone", lambda: not juju.status().apps)


@pytest.mark.long
def test_two_running_machines_are_removed_by_force(deployment: Deployment):
    deployment.deploy(3)
    removed = [unit.machine for name, unit in deployment.units().items() if name != f"{APP}/2"]
    # By forcing the removal, the operator asserts that these machines are off, so writes that only they have may be
    # lost.
    deployment.stop_writing()
    deployment.rows(f"{APP}/2")

    deployment.juju.cli("remove-machine", "--force", "--no-prompt", *removed)

    deployment.settle(1)
    deployment.check_rows()
