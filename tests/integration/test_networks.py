"""Units with two networks are blocked until `juju bind` selects one, and can later move to the other while serving."""

import pytest
from deployment import APP, Deployment, until

pytestmark = pytest.mark.long


def test_bind_unblocks_the_units_and_moves_them_later(deployment: Deployment):
    juju, unit = deployment.juju, f"{APP}/0"
    subnet = deployment.machines.deploy_with_two_networks(deployment.charm, APP, 2)
    prefix = subnet.rpartition(".")[0] + "."
    deployment.wait(
        "the remedy", lambda units: sum("juju bind" in u.workload_status.message for u in units.values()) == 2
    )

    juju.cli("add-space", "database", subnet)
    juju.cli("bind", APP, "db-cluster=database")
    deployment.settle(2)
    deployment.start_writing()
    assert deployment.hactl(unit, "status").count(prefix) >= 2

    juju.cli("bind", APP, "management=database")
    juju.config(APP, {"juju-mgmt-space": "database"})
    until("the management space", lambda: subnet in deployment.hactl(unit, "spaces"))

    juju.cli("bind", APP, "db-cluster=alpha")
    until("other addresses", lambda: prefix not in (deployment.try_on(unit, "hactl", "status").stdout or prefix))
    deployment.settle(2)
    deployment.check_rows()
