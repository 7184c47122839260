"""Follows Juju's high availability design step by step, using pytest-operator. The tests share their units.

The steps block, so they run in a thread: python-libjuju needs the event loop for its connection.
"""

from asyncio import to_thread
from collections.abc import Iterator
from pathlib import Path

import jubilant
import pytest
from deployment import APP, Deployment
from design import SERVICE, SPACE, Design
from juju.application import Application
from pytest_operator.plugin import OpsTest
from views import agreed, leads, recovered

pytestmark = pytest.mark.abort_on_fail


@pytest.fixture(scope="module")
def design(ops_test: OpsTest, built_charm: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Design]:
    deployment = Deployment(jubilant.Juju(model=ops_test.model_full_name), built_charm)
    with Design(deployment, tmp_path_factory.mktemp("design")) as design:
        yield design
    assert not deployment.failed_hooks()


@pytest.mark.skip_if_deployed
async def test_one_unit_is_a_controller(ops_test: OpsTest, built_charm: Path, design: Design):
    await ops_test.model.deploy(built_charm, application_name=APP)

    await to_thread(design.check_single_controller)


@pytest.mark.skip_if_deployed
async def test_add_unit_makes_one_cluster_of_three(ops_test: OpsTest, design: Design):
    await to_thread(design.sync_client)  # The next test needs a client that knows only the first unit.

    await ops_test.model.applications[APP].add_unit(2)

    await to_thread(design.check_one_cluster, 3)


@pytest.mark.skip_if_deployed
async def test_a_client_updates_its_addresses_when_it_connects(app: Application, design: Design):
    await to_thread(design.check_client_learns_new_addresses)


async def test_three_units_vote_and_one_leads(app: Application, design: Design):
    await to_thread(design.check_roles, {"voter": 3})


async def test_a_killed_leader_serves_again(ops_test: OpsTest, app: Application, waits: dict[str, float]):
    before = await agreed(app.units, waits["timeout"], lambda view: view["voters"] == "3")
    killed = next(filter(leads, before))
    command = ("sudo", "systemctl", "kill", "--kill-whom=main", "--signal=KILL", SERVICE)

    await ops_test.juju("ssh", killed["unit"], *command, check=True)

    views = await agreed(app.units, waits["timeout"], recovered(killed))
    assert len({view["leader"] for view in views}) == 1


@pytest.mark.long
async def test_an_ambiguous_address_needs_a_binding(ops_test: OpsTest, app: Application, design: Design):
    subnet = await to_thread(design.add_ambiguous_unit)

    await ops_test.juju("add-space", SPACE, subnet, check=True)
    await ops_test.juju("bind", APP, f"db-cluster={SPACE}", check=True)

    await to_thread(design.check_one_cluster, 4)
    await to_thread(design.check_roles, {"voter": 3, "stand-by": 1})


@pytest.mark.long
async def test_agent_conf_follows_the_controllers(app: Application, design: Design):
    design.require_ambiguous_unit()
    await to_thread(design.check_agent_conf, 4)

    await app.destroy_unit(min(unit.name for unit in app.units))

    await to_thread(design.check_agent_conf, 3)


@pytest.mark.long
async def test_juju_mgmt_space_narrows_agents_and_not_clients(ops_test: OpsTest, app: Application, design: Design):
    design.require_ambiguous_unit()

    await ops_test.juju("bind", APP, f"management={SPACE}", check=True)
    await app.set_config({"juju-mgmt-space": SPACE})

    await to_thread(design.check_management_space)


@pytest.mark.long
async def test_a_client_keeps_the_address_that_worked(app: Application, design: Design):
    await to_thread(design.check_last_good_address)


@pytest.mark.long
async def test_one_provisioner_runs_through_a_failover(app: Application, design: Design):
    await to_thread(design.check_provisioner_failover)


async def test_the_last_unit_continues_the_cluster(app: Application, design: Design, waits: dict[str, float]):
    (uuid,) = {view["cluster-uuid"] for view in await agreed(app.units, waits["timeout"], lambda view: True)}
    first, second, _ = app.units

    await first.destroy()
    await to_thread(design.deployment.settle, 2)
    await second.destroy()

    await to_thread(design.check_single_controller)
    assert [cluster["uuid"] for cluster in await to_thread(design.clusters)] == [uuid]


@pytest.mark.long
async def test_the_last_unit_reconfigures_itself_after_a_forced_removal(
    ops_test: OpsTest, app: Application, design: Design
):
    if (units := len(await to_thread(design.deployment.units))) < 3:
        await app.add_unit(3 - units)
        await to_thread(design.check_one_cluster, 3)
    before, *_ = await to_thread(design.clusters)
    await to_thread(design.sync_client)
    lost = await to_thread(design.power_off_all_but_one)

    await ops_test.juju("remove-unit", "--force", "--no-prompt", *lost, check=True)

    await to_thread(design.check_forced_reconfiguration, before)
    await to_thread(design.sync_client)  # The client drops the addresses of the removed units.
