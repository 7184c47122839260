"""A refresh from 0.8.0 repairs or completes the removals that this release left unfinished."""

from __future__ import annotations

import platform
from pathlib import Path

import pytest

from clusters import charm_run, pulse_run
from fault_run import impatient, routine
from fault_run.clients import Clients
from fault_run.on_localjuju import APP, JujuStage
from localjuju.client import Client
from samples import releases

pytestmark = [pytest.mark.long, pytest.mark.needs("namespaces"), pytest.mark.timeout(1200)]


@pytest.fixture
def juju(tmp_path: Path):
    """Three units of 0.8.0."""
    charm = tmp_path / "released"
    charm.mkdir()
    releases.unpack("4dfd1735", charm, engine_at=f"usr/lib/{platform.machine()}-linux-gnu/libdqlite.so.0")
    client = Client(tmp_path / "home")
    charm_run.bootstrap(client, keep_logs=tmp_path / "logs", update_status_interval=300)
    try:
        for name, subnet in routine.SPACES.items():
            client.call("add-space", name=name, cidr=subnet)
        client.call("deploy", path=str(charm), name=APP, units=3, **routine.NETWORK)
        yield client
    finally:
        client.destroy()


@pytest.fixture
def stage(juju: Client, tmp_path: Path) -> JujuStage:
    return JujuStage(juju, Clients(tmp_path, 0), tmp_path)


@pytest.fixture
def operator(juju: Client, stage: JujuStage, tmp_path: Path) -> impatient.ImpatientOperator:
    operator = impatient.ImpatientOperator(juju, stage, tmp_path, 0)
    operator.settle()
    return operator


def add_unit(juju: Client, **delays: float) -> str:
    return juju.call("add-unit", app=APP, extra_address=routine.NETWORK["extra_address"], **delays)["units"][0]


def test_member_without_a_unit_departs_after_a_refresh(juju, stage, operator):
    operator.lose_unpublished_member()
    unit = add_unit(juju)
    juju.wait(lambda status: charm_run.has_voters(status, 3), 180, "three voters")
    juju.wait_settled(180)
    assert len(stage.status(unit)["cluster"]["members"]) == 4

    juju.call("refresh", app=APP, path=str(charm_run.ROOT))

    operator.settle()
    assert stage.status(unit)["cluster"]["epoch"]["number"] == 1


def test_voter_that_waits_for_its_replacement_leaves_after_a_refresh(juju, stage, operator):
    old_unit = next(name for name, unit in juju.units(APP).items() if unit.get("leader"))
    stuck_unit = add_unit(juju, machine_seconds=86400)
    juju.call("remove-unit", units=[old_unit])
    pulse_run.until(lambda: "take over" in juju.units(APP)[old_unit]["workload-status"]["message"], 60, "the wait")

    juju.call("refresh", app=APP, path=str(charm_run.ROOT))
    unit = add_unit(juju)
    pulse_run.until(lambda: old_unit not in juju.units(APP), 240, "the old unit's removal")
    juju.call("remove-unit", units=[stuck_unit])

    operator.settle()
    cluster = stage.status(unit)["cluster"]
    assert cluster["epoch"]["number"] == 1
    assert "0.8.0" not in [member["version"] for member in cluster["members"]]
