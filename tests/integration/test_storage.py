"""The data is on the `data` volume, wherever Juju mounts it, and outlives its unit (docs/how-to/deploy.md)."""

import json

import pytest
from deployment import APP, Deployment, until

from message_facts import has_facts

STORAGE = {"data": "lxd,1G"}


def wait_until_detached(app: Deployment, storage: str) -> None:
    """Wait until the volume can be attached again.

    Juju 4.0.12 reports "detached" before it has removed the machine attachment, and cannot attach the volume until
    then.
    """

    def is_detached() -> bool:
        listing = json.loads(app.juju.cli("storage", "--format", "json"))
        (filesystem,) = (entry for entry in listing["filesystems"].values() if entry["storage"] == storage)
        return filesystem["status"]["current"] == "detached" and not any(filesystem.get("attachments", {}).values())

    until(f"{storage} is detached", is_detached)


def test_the_data_follows_its_storage_back_to_its_unit_and_on_to_a_new_one(deployment: Deployment):
    juju, first = deployment.juju, f"{APP}/0"
    deployment.deploy(1, storage=STORAGE)
    location = juju.exec("storage-get -s data/0 location", unit=first).stdout.strip()
    assert deployment.on(first, "realpath", "/var/lib/ha-controller").strip() == f"{location}/ha-controller"

    juju.cli("detach-storage", "data/0")
    wait_until_detached(deployment, "data/0")
    assert has_facts(deployment.message(first), "storage", "data", "not attached")
    juju.cli("attach-storage", first, "data/0")
    deployment.settle(1)
    deployment.check_rows()

    juju.remove_unit(first)
    until("the machine is gone", lambda: not juju.status().machines)
    wait_until_detached(deployment, "data/0")
    juju.add_unit(APP, attach_storage="data/0")
    deployment.settle(1)
    deployment.check_rows()


@pytest.mark.long
def test_the_last_storage_brings_the_data_back_and_an_older_one_joins(deployment: Deployment):
    juju = deployment.juju
    deployment.deploy(2, storage=STORAGE)
    juju.remove_unit(f"{APP}/0")
    deployment.settle(1)
    deployment.check_rows()
    juju.remove_unit(f"{APP}/1")
    until("the machines are gone", lambda: not juju.status().machines)

    for count, storage in enumerate(["data/1", "data/0"], start=1):
        wait_until_detached(deployment, storage)
        juju.add_unit(APP, attach_storage=storage)
        deployment.settle(count)
        deployment.check_rows()


@pytest.mark.long
def test_a_storage_is_destroyed_only_after_a_new_unit_has_the_data(deployment: Deployment):
    deployment.deploy(1, storage=STORAGE)

    deployment.juju.add_unit(APP)
    deployment.juju.remove_unit(f"{APP}/0", destroy_storage=True)

    deployment.wait("the old unit is gone", lambda units: f"{APP}/0" not in units)
    deployment.settle(1)
    deployment.check_rows()


@pytest.mark.long
def test_an_outdated_storage_that_is_attached_first_waits_for_the_newest(deployment: Deployment):
    juju = deployment.juju
    deployment.deploy(2, storage=STORAGE)
    juju.remove_unit(f"{APP}/0")
    deployment.settle(1)
    deployment.check_rows()
    juju.remove_application(APP)
    until("the machines are gone", lambda: not juju.status().machines)
    for storage in ("data/0", "data/1"):
        wait_until_detached(deployment, storage)

    # Another name, because Juju may not have deleted the first application yet.
    juju.deploy(deployment.charm, "second", attach_storage="data/0")
    remedy = "juju add-unit second --attach-storage data/1"
    juju.wait(lambda status: any(remedy in u.workload_status.message for u in status.apps["second"].units.values()))
    juju.cli(*remedy.split()[1:])

    juju.wait(lambda status: [u.is_active for u in status.apps["second"].units.values()] == [True, True])
    deployment.machines.learn(juju.status())
    assert deployment.rows("second/0") >= set(deployment.writers.acknowledged)
