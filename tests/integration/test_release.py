"""`juju refresh --path` from 0.2.0, or from 0.4.0 and later, needs no further option, and keeps the data.

test_workers.py covers the refresh from 0.3.0.
"""

from pathlib import Path

import charm_files
import pytest
from deployment import APP, Deployment

pytestmark = pytest.mark.long

RELEASE = "6fb2aac9"


@pytest.mark.parametrize(
    "commit",
    [RELEASE, "bd6b14e0", "a271cc13", "21d2124b", "bb1954f6", "4dfd1735", "8bad80fe"],
    ids=["0.2.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"],
)
def test_three_units_are_refreshed(deployment: Deployment, tmp_path: Path, commit: str):
    deployment.deploy(3, charm_files.released(deployment.charm, tmp_path, commit))
    before = deployment.started_at()

    deployment.juju.refresh(APP, path=deployment.charm)

    deployment.wait_for_restarts(before)
    deployment.check_rows()
    assert [unit.open_ports for unit in deployment.units().values()] == [["17070/tcp"]] * 3


def test_a_unit_with_an_unused_volume_reports_the_remedy(deployment: Deployment, tmp_path: Path):
    juju, old = deployment.juju, f"{APP}/0"
    if juju.version().major < 4:
        pytest.skip("on Juju 3, the release uses its storage")
    deployment.deploy(1, charm_files.released(deployment.charm, tmp_path, RELEASE), storage={"data": "lxd,1G"})
    before = deployment.started_at()

    juju.refresh(APP, path=deployment.charm)
    deployment.wait_for_restarts(before)
    for command in deployment.message(old).partition("to move it: ")[2].split(", then "):
        _, subcommand, name = command.split()
        juju.add_unit(name) if subcommand == "add-unit" else juju.remove_unit(name)

    deployment.wait("the old unit is gone", lambda units: old not in units)
    deployment.settle(1)
    deployment.check_rows()
    assert deployment.on(f"{APP}/1", "readlink", "/var/lib/ha-controller")
