"""The holder's host is partitioned from all other controllers by dropping packets, in one or both directions.

The test has its own network, and two wall clocks that are an hour off in opposite directions.
tests/support/scenarios/lease_cuts.py describes the checks. A seed chooses the direction of the cut. `-m long` runs all
directions, five managers, and all other faults.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

STORY = Path(__file__).parents[3] / "support" / "scenarios" / "lease_cuts.py"
WAYS = ("both", "out", "in")
SEEDS = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "0").split()]
# The last one is for good.
OTHERS = ("pause", "kill", "leader", "restart", "both", "remove")
# What is asked of a lease of two seconds is asked of any: the bound is one second over it.
TWO = {"controllers": 3, "managers": 2, "keys": 4, "seconds": 2.0, "faults": WAYS}
FIVE = {"controllers": 5, "managers": 5, "keys": 4, "seconds": 2.0, "faults": WAYS}

pytestmark = pytest.mark.needs("namespaces")


def play(folder: Path, plan: dict[str, Any]) -> None:
    command = ["unshare", "--net", sys.executable, str(STORY), str(folder), json.dumps(plan)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=800, check=False)

    print(done.stdout)
    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["told"]), done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS)
def test_lease_moves_without_overlap_when_holder_is_cut_off(tmp_path: Path, seed: int):
    play(tmp_path, {**TWO, "faults": [random.Random(seed).choice(WAYS)]})


@pytest.mark.long
@pytest.mark.timeout(850)
@pytest.mark.parametrize("seconds", [2.0, 5.0, 15.0])
@pytest.mark.parametrize("plan", [TWO, FIVE], ids=["two managers", "five managers"])
def test_lease_moves_without_overlap_under_every_fault_and_duration(
    tmp_path: Path, plan: dict[str, Any], seconds: float
):
    play(tmp_path, {**plan, "seconds": seconds, "faults": [*WAYS, *OTHERS]})
