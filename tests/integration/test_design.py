"""Runs the scenario of test_charm.py with jubilant on Juju 4, which pytest-operator does not support."""

from pathlib import Path

import pytest
from deployment import APP, Deployment
from design import SPACE, Design

pytestmark = pytest.mark.long


def test_the_design_from_one_unit_to_four_and_back(deployment: Deployment, tmp_path: Path):
    juju = deployment.juju
    if juju.version().major < 4:
        pytest.skip("on Juju 3, test_charm.py takes the same steps")
    with Design(deployment, tmp_path) as design:
        juju.deploy(deployment.charm, APP)
        design.check_single_controller()

        juju.add_unit(APP, num_units=2)
        design.check_one_cluster(3)
        design.check_roles({"voter": 3})

        juju.cli("add-space", SPACE, design.add_ambiguous_unit())
        # Juju 4 also checks the unchanged bindings, whose space has just lost the only subnet of three units.
        juju.cli("bind", "--force", APP, f"db-cluster={SPACE}")
        design.check_one_cluster(4)
        design.check_roles({"voter": 3, "stand-by": 1})

        design.check_agent_conf(4)
        juju.remove_unit(f"{APP}/0")
        design.check_agent_conf(3)

        juju.cli("bind", "--force", APP, f"management={SPACE}")
        juju.config(APP, {"juju-mgmt-space": SPACE})
        design.check_management_space()
        design.check_last_good_address()
        design.check_provisioner_failover()

        juju.remove_unit(f"{APP}/1", f"{APP}/2")
        design.check_single_controller()

        design.sync_client()
        juju.add_unit(APP, num_units=2)
        design.check_one_cluster(3)
        design.check_client_learns_new_addresses()

        before, *_ = design.clusters()
        juju.remove_unit(*design.power_off_all_but_one(), force=True)
        design.check_forced_reconfiguration(before)
        design.sync_client()
