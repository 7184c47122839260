"""Machine faults on LXD containers with a real systemd (tox -e lxd). Only localjuju can inject all of them."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest
from juju.application import Application
from pytest_operator.plugin import OpsTest
from views import agreed, leads, recovered

ROOT = Path(__file__).parents[2]
pytestmark = [pytest.mark.long, pytest.mark.abort_on_fail, pytest.mark.containers]


def localjuju(ops_test: OpsTest, *words: str) -> None:
    """Run a localjuju command that has no Juju equivalent on this model."""
    home = f"{os.environ['LOCALJUJU_HOME']}/models/{ops_test.model_name}"
    subprocess.run([ROOT / "scripts" / "localjuju", "--home", home, *words], check=True, timeout=60)


async def test_a_rebooted_leader_serves_again(ops_test: OpsTest, app: Application, waits: dict[str, float]):
    before = await agreed(app.units, waits["timeout"], lambda view: view["voters"] == "3")
    rebooted = next(filter(leads, before))

    await ops_test.juju("ssh", rebooted["unit"], "sudo", "systemctl", "reboot")

    await agreed(app.units, waits["timeout"], recovered(rebooted))


@pytest.mark.parametrize("command", [("exec", "--unit"), ("ssh",)], ids=["exec", "ssh"])
async def test_a_machine_reboots_while_a_command_is_running(
    ops_test: OpsTest, app: Application, waits: dict[str, float], command: tuple[str, ...]
):
    before = await agreed(app.units, waits["timeout"], lambda view: view["health"] == "healthy")
    rebooted = before[0]

    async with asyncio.timeout(waits["timeout"]):
        await ops_test.juju(*command, rebooted["unit"], "sudo systemctl reboot; sleep 600")

    await agreed(app.units, waits["timeout"], recovered(rebooted))


async def test_a_frozen_machine_is_replaced_as_leader_and_returns(
    ops_test: OpsTest, app: Application, waits: dict[str, float]
):
    before = await agreed(app.units, waits["timeout"], lambda view: view["voters"] == "3")
    frozen = next(filter(leads, before))

    localjuju(ops_test, "pause", frozen["unit"])
    others = [unit for unit in app.units if unit.name != frozen["unit"]]
    await agreed(others, waits["timeout"], lambda view: view["leader"] not in ("", frozen["leader"]))
    localjuju(ops_test, "resume", frozen["unit"])

    await agreed(app.units, waits["timeout"], lambda view: (view["health"], view["members"]) == ("healthy", "3"))


async def test_all_machines_return_after_a_power_cut(ops_test: OpsTest, app: Application, waits: dict[str, float]):
    before = await agreed(app.units, waits["timeout"], lambda view: view["health"] == "healthy")

    localjuju(ops_test, "restart-all")

    for view in before:
        after = await agreed(app.units, waits["timeout"], recovered(view))
    assert {view["cluster-uuid"] for view in after} == {view["cluster-uuid"] for view in before}
