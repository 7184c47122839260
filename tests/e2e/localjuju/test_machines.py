"""Delayed provisioning and forced removal of machines."""

import json

import pytest

from clusters import pulse_run
from clusters.pulse_run import APP
from system.typed_commands import Terminal


def test_a_unit_is_in_the_goal_state_before_it_has_a_machine(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        terminal = Terminal(run.client, tmp_path)
        run.deploy()

        terminal.type("juju model-config provisioning-delay=1h", f"juju add-unit {APP} -n 2")
        goals = json.loads(terminal.type(f"juju exec -u {APP}/0 'goal-state --format json'"))["units"]
        assert [goal["status"] for goal in goals.values()] == ["active", "waiting", "waiting"]
        assert run.client.units(APP)[f"{APP}/1"]["juju-status"]["current"] == "allocating"

        terminal.type(f"juju remove-unit --no-prompt {APP}/2")
        pulse_run.until(lambda: len(run.client.units(APP)) == 2, 20, "the unit without a machine is gone")
        assert not run.disk(1).exists()

        terminal.type("juju model-config provisioning-delay=0.1")
        run.settle()
        assert run.workload(1)[0] == "active"


@pytest.mark.long
def test_preferred_unit_leads_before_its_first_hook(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        run.deploy()  # Alone, so that it becomes the leader.
        run.add_unit()
        run.client.call("add-unit", app=APP, machine_seconds=3600)
        (slow,) = run.client.call("add-unit", app=APP, download_seconds=3600)["units"]
        pulse_run.until(lambda: run.client.units(APP)[slow]["juju-status"]["current"] == "idle", 20, "a running agent")

        run.client.call("prefer-leader", unit=slow)
        run.client.call("remove-unit", units=[f"{APP}/0"])

        pulse_run.until(lambda: run.client.units(APP)[slow].get("leader"), 20, "the preferred leader")
        assert run.client.units(APP)[slow]["workload-status"]["message"] == "agent initialising"
        assert run.client.units(APP)[f"{APP}/2"]["juju-status"]["current"] == "allocating"


@pytest.mark.long
def test_remove_machine_with_a_unit_needs_force(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        terminal = Terminal(run.client, tmp_path)
        run.deploy(2)

        assert f'has unit "{APP}/1" assigned' in terminal.type("! juju remove-machine --no-prompt 1 2>&1")
        assert "machine 7 not found" in terminal.type("! juju remove-machine --force --no-prompt 1 7 2>&1")
        terminal.type("juju remove-machine --force --no-wait --no-prompt 1")
        run.settle()

        assert list(run.client.status()["machines"]) == ["0"]
        assert "departed 1" in run.hook_names(0)


@pytest.mark.long
@pytest.mark.parametrize(("version", "dying_number"), [("3.6", 0), ("4.0", 1)])
def test_force_implies_no_wait_for_a_machine_on_3_6_and_for_a_unit_on_4_0(tmp_path, version, dying_number):
    with pulse_run.pulse_run(tmp_path, juju_version=version) as run:
        run.deploy(2)
        run.hold(0, "stop")
        run.hold(1, "stop")

        run.client.call("remove-unit", units=[f"{APP}/0"], force=True)
        run.client.call("remove-machine", machines=["1"], force=True)

        assert list(run.client.units(APP)) == [f"{APP}/{dying_number}"]
        run.wait_held(dying_number)
