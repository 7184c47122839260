"""Machines are added while controllers are killed, paused and cut off. The provider's log shows the outcome."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from clusters import charm_run
from fault_run import machine_verdict, nemesis, on_machines
from fault_run.clients import Clients
from fault_run.on_machines import MachineStage, Operator
from localjuju.client import Client

# One in every run of the suite; the others with `tox -e long`, and whichever are asked for.
_LONG = [pytest.param(seed, 60, 20.0, marks=pytest.mark.long) for seed in (1, 2, 3)]
SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "5"))
ASKED = [(int(seed), 60, SECONDS) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()]
# Seed 2 has each kind of fault within a few seconds.
RUNS = ASKED or [(2, 8, SECONDS), *_LONG]


@pytest.fixture
def juju(tmp_path: Path):
    juju = Client(tmp_path / "run")
    charm_run.bootstrap(juju, update_status_interval=600, keep_logs=tmp_path / "logs")
    yield juju
    juju.destroy(timeout_seconds=180)  # The kernel takes its time for so many network namespaces.


@pytest.mark.slow
@pytest.mark.timeout(900 + 2 * SECONDS)
@pytest.mark.parametrize(("seed", "machines", "seconds"), RUNS)
@pytest.mark.needs("namespaces")
def test_every_machine_has_one_instance_and_none_is_leaked(
    tmp_path: Path, juju: Client, seed: int, machines: int, seconds: float
):
    removed = machines // 7
    again = f"HA_CONTROLLER_SEEDS={seed} python -m pytest {__file__}; logs in {tmp_path}"
    with Clients(tmp_path / "history", seed, juju.inside) as clients:
        stage = MachineStage(juju, clients, tmp_path / "history")
        begun = time.monotonic()
        stage.form(3)
        on_machines.set_provider(juju, stage)
        formed = time.monotonic()
        with Operator(stage, seed, machines, removed) as operator:
            stage.hand_over(60)
            nemesis.inject_faults(stage, seed, seconds)
            healed = stage.mend()
            operator.finish(150)
        rows = on_machines.until_settled(stage, machines, 300)
        settled = time.monotonic()

        verdict = machine_verdict.judge(stage.log(), operator.added, rows)
        print(
            f"seed {seed}: formed in {formed - begun:.1f} s, healed {healed:.1f} s after the last fault, "
            f"settled {settled - formed - seconds:.1f} s after it\n{verdict}"
        )
        assert not verdict.problems, f"{again}\n{verdict}"
        assert len(rows) == machines
        assert sum(row["state"] == "stopped" for row in rows) == removed
        # Nobody's word but the kernel's: so many hosts there are.
        assert len([f for f in juju.home.machines.iterdir() if int(f.name) >= 1000]) == machines - removed
        assert len(verdict.askers) > 1, f"only one holder acted, so the run proves nothing; {again}"
