"""A unit starts a machine on the real LXD server specified by the HA_CONTROLLER_LXD_* environment variables."""

import json

import pytest
from deployment import APP, Deployment, until
from machines import ON_LOCALJUJU

from system import real_lxd

pytestmark = [pytest.mark.long, pytest.mark.skipif(ON_LOCALJUJU, reason="localjuju's units cannot reach an LXD")]

UNIT = f"{APP}/0"


def test_add_machine_starts_a_container_whose_agent_connects(deployment: Deployment, request: pytest.FixtureRequest):
    def machines() -> list[dict[str, str]]:
        return json.loads(deployment.hactl(UNIT, "machines", "--format", "json"))["machines"]

    juju = deployment.juju
    credential = real_lxd.credential()
    options = {f"lxd-{name}": value for name, value in real_lxd.options().items()}
    juju.deploy(deployment.charm, APP)
    deployment.settle(1)
    cluster = deployment.action(UNIT, "get-cluster")["cluster-uuid"]
    request.addfinalizer(lambda: real_lxd.delete_containers(cluster))
    secret = juju.add_secret("lxd", credential)
    juju.grant_secret(secret, APP)

    juju.config(APP, options | {"lxd-credential": secret, "lxd-image": "absent"})
    until("the missing image in the status", lambda: "has no image absent" in deployment.message())
    juju.config(APP, options)
    deployment.hactl(UNIT, "add-machine")
    container = until("a container", lambda: machines()[0]["instance"])
    until("a connected agent", lambda: machines()[0]["agent"] == "connected")
    assert real_lxd.containers(cluster) == {container}

    deployment.hactl(UNIT, "remove-machine", "0")
    until("the removal", lambda: not machines())
    assert not real_lxd.containers(cluster)

    outputs = [
        deployment.hactl(UNIT, subcommand, "--format", "json")
        for subcommand in ("history", "engine", "controller-config")
    ]
    logs = [deployment.on(UNIT, "journalctl", "-u", "ha-controller"), juju.cli("debug-log", "--replay", "--no-tail")]
    assert credential["client-key"].splitlines()[2] not in "".join(outputs + logs)
