"""Seeded real faults, with a history that is checked afterwards. HA_CONTROLLER_SEEDS="7 8 9" runs other seeds."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from dbaccessor.modes import Mode
from fault_run import client, nemesis, verdict
from fault_run.clients import OPS, Clients
from fault_run.on_loopback import LoopbackStage

# One in clear in every run of the suite, beside those on units (test_charm_faults.py), which are under TLS; the others
# with `tox -e long`, and whichever are asked for.
_LONG = [pytest.param(seed, 12.0, marks=pytest.mark.long) for seed in (1, 2, 3, 4, 5, 6)]
SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "6"))
ASKED = [(int(seed), SECONDS) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()]
# Seed 41 has kills, a pause, a disk that is set back, and a copied directory within a few seconds.
SEEDS = ASKED or [(41, SECONDS), *_LONG]


@pytest.mark.timeout(180 + 2 * SECONDS)
@pytest.mark.parametrize(("seed", "seconds"), SEEDS)
def test_random_faults_cause_no_lost_write_or_stale_read(tmp_path: Path, seed: int, seconds: float):
    again = f"HA_CONTROLLER_SEEDS={seed} python -m pytest tests/cluster/test_random_faults.py; history in {tmp_path}"
    # Half of the runs are under TLS, as units always are.
    # In the other modes, a member that is added while there is no quorum needs an operator.
    cluster = Cluster(tmp_path, block=60, tls=seed % 2 == 0, mode=Mode.CHARM)
    with cluster, Clients(tmp_path / "history", seed) as clients:
        stage = LoopbackStage(cluster, clients, tmp_path / "history")
        stage.load(seed)
        stage.form(3)
        stage.start_clients()
        nemesis.inject_faults(stage, seed, seconds)
        healed = stage.mend()
        clients.until_asking()
        clients.finish()
        stage.quiet()
        stage.read_everything()
        result = verdict.judge(clients.events(), client.ACCOUNTS * client.BALANCE)

    print(f"seed {seed}: whole again after {healed:.1f} s\n{result}")
    assert not result.problems, f"{again}\n{result}"
    for op in OPS:
        assert result.acknowledged(op) > 1, f"the run proves nothing about {op}: {result}; {again}"
