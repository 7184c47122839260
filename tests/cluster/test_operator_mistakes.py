"""An operator changes the membership and makes mistakes during faults. HA_CONTROLLER_SEEDS="7 8 9" sets the seeds."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from fault_run import client, nemesis, verdict
from fault_run.clients import OPS, Clients
from fault_run.on_in_process import MixedModeStage

# One round with every operation takes about four minutes.
SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "240"))
ASKED = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()]
SIZES = {"three": 3, "five": 5}
RUNS = [(size, seed) for size in SIZES for seed in ASKED] or [("three", 2), ("five", 1)]
# For example "old copy,wrong list". Empty means all.
OPERATIONS = [name for name in os.environ.get("HA_CONTROLLER_OPERATIONS", "").split(",") if name]


@pytest.mark.long
@pytest.mark.timeout(420 + 1.5 * SECONDS)
@pytest.mark.parametrize(("size", "seed"), RUNS)
def test_mistakes_and_membership_changes_lose_no_acknowledged_row(tmp_path: Path, size: str, seed: int):
    again = f"HA_CONTROLLER_SEEDS={seed} python -m pytest tests/cluster/test_operator_mistakes.py -k {size}"
    print(f"{again}; history in {tmp_path}")
    folder = tmp_path / "history"
    with Clients(folder, seed) as clients, MixedModeStage(tmp_path, clients, folder, tls=seed % 2 == 0) as stage:
        stage.form(SIZES[size])
        stage.start_clients()
        done = nemesis.operate_under_faults(stage, seed, SECONDS, OPERATIONS)
        clients.until_asking()
        clients.finish()
        stage.read_everything()
        result = verdict.judge(clients.events(), client.ACCOUNTS * client.BALANCE)

    print(f"{dict(done)}\n{result}")
    assert not result.problems, f"{again}\n{result}"
    assert not stage.cluster.crashes, again
    for op in OPS:
        assert result.acknowledged(op) > 1, f"the run proves nothing about {op}: {result}; {again}"
