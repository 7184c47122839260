"""`juju refresh --path` from the previous release needs no further option, and keeps the data."""

from pathlib import Path

import charm_files
import pytest
import related_writer
from deployment import APP, Deployment

from samples import releases

pytestmark = pytest.mark.long

# On Juju 4, release 0.2.0 left its storage volume unused.
WITH_AN_UNUSED_VOLUME = "6fb2aac9"


def test_three_units_are_refreshed_while_an_application_writes(deployment: Deployment, tmp_path: Path):
    released = charm_files.released(deployment.charm, tmp_path, releases.COMMITS[releases.PREVIOUS])
    deployment.deploy(3, released)
    related_writer.relate(deployment, released, tmp_path)
    before = deployment.started_at()

    with related_writer.writing(deployment, tmp_path):
        deployment.juju.refresh(APP, path=deployment.charm)
        deployment.wait_for_restarts(before)

    deployment.check_rows()
    assert [unit.open_ports for unit in deployment.units().values()] == [["17070/tcp"]] * 3


def test_a_unit_with_an_unused_volume_reports_the_remedy(deployment: Deployment, tmp_path: Path):
    juju, old = deployment.juju, f"{APP}/0"
    if juju.version().major < 4:
        pytest.skip("on Juju 3, the release uses its storage")
    released = charm_files.released(deployment.charm, tmp_path, WITH_AN_UNUSED_VOLUME)
    deployment.deploy(1, released, storage={"data": "lxd,1G"})

    deployment.refresh_with_full_stop()
    for command in deployment.message(old).partition("to move it: ")[2].split(", then "):
        _, subcommand, name = command.split()
        juju.add_unit(name) if subcommand == "add-unit" else juju.remove_unit(name)

    deployment.wait("the old unit is gone", lambda units: old not in units)
    deployment.settle(1)
    deployment.check_rows()
    assert deployment.on(f"{APP}/1", "readlink", "/var/lib/ha-controller")
