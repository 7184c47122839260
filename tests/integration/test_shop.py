"""The example charm keeps taking orders while its database cluster fails over, rotates its CA and is replaced."""

import json
import os
from pathlib import Path

import pytest
import shop_charm
from customer import Customer
from deployment import APP, Deployment, until

pytestmark = pytest.mark.long

SHOP = "shop/0"
CREDENTIAL = "/var/lib/shop/database"


@pytest.fixture
def shop_file(charm_file: Path, tmp_path: Path) -> Path:
    charm_path = os.environ.get("SHOP_CHARM_PATH")
    return Path(charm_path).absolute() if charm_path else shop_charm.build(charm_file, tmp_path)


def test_the_shop_loses_no_order_through_a_failover_a_rotation_new_units_and_a_new_relation(shop_file, deployment):
    juju = deployment.juju
    juju.deploy(deployment.charm, APP, num_units=3)
    juju.deploy(shop_file, "shop")
    juju.integrate("shop", f"{APP}:controller")
    deployment.wait("an active shop", lambda _: juju.status().apps["shop"].is_active)
    deployment.settle(3)

    with Customer(deployment, SHOP) as customer:
        customer.check("the deployment")
        process = shop_process(deployment)

        leader = database_leader(deployment)
        deployment.machines.power_off(leader)
        customer.check("the leader's death")
        deployment.machines.power_on(leader)
        deployment.settle(3)

        rotate_certificates(deployment)
        customer.check("the rotation")

        replace_all_units(deployment)
        customer.check("the replacement of all units")
        assert shop_process(deployment) == process

        remove_relation(deployment)
        juju.integrate("shop", f"{APP}:controller")
        customer.check("a new relation")

    unit = max(deployment.units())
    deployment.hactl(unit, "backup", "/root/backup.tar")
    assert "app-shop" in deployment.on(unit, "tar", "-tf", "/root/backup.tar")
    assert "@relation" in deployment.hactl(unit, "users")


def shop_process(deployment: Deployment) -> str:
    return deployment.on(SHOP, "systemctl", "show", "shop", "-p", "MainPID", "--value")


def database_leader(deployment: Deployment) -> str:
    status = json.loads(deployment.hactl(max(deployment.units()), "status", "--format", "json"))
    return f"{APP}/{status['cluster']['leader']}"


def rotate_certificates(deployment: Deployment) -> None:
    old = deployment.on(deployment.leader_unit(), "cat", "/var/lib/ha-controller/tls/ca.pem")
    assert old in deployment.on(SHOP, "cat", f"{CREDENTIAL}/ca.pem")
    deployment.action(f"{APP}/leader", "rotate-certificates")
    until("the shop distrusts the old authority", lambda: old not in deployment.on(SHOP, "cat", f"{CREDENTIAL}/ca.pem"))


def replace_all_units(deployment: Deployment) -> None:
    old = set(deployment.units())
    deployment.juju.add_unit(APP, num_units=3)
    deployment.settle(6)
    deployment.juju.remove_unit(*old)
    deployment.settle(3)
    until("the shop has three addresses", lambda: deployment.on(SHOP, "cat", f"{CREDENTIAL}/members").count(",") == 2)


def remove_relation(deployment: Deployment) -> None:
    """Remove the relation, and check that a copy of its credential stops working."""
    deployment.on(SHOP, "cp", "-a", CREDENTIAL, "/root/kept")
    python = deployment.on(SHOP, "cat", f"/proc/{shop_process(deployment).strip()}/cmdline").split("\0")[0]
    connect = "dbaccessor.connect(tls='/root/kept', database='app-shop', wait_seconds=5)"
    read = (python, "-c", f"import dbaccessor; {connect}.execute('SELECT * FROM shop_order')")
    deployment.on(SHOP, *read)
    deployment.juju.remove_relation("shop", f"{APP}:controller")
    until("the end of the relation", lambda: not deployment.juju.status().apps["shop"].relations)
    until("a refusal", lambda: "does not trust the authority" in deployment.try_on(SHOP, *read).stderr)
