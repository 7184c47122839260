"""Members are killed, paused and cut off while a program on each reads its replica, migrates, and writes in threads.

No read may be torn, uncommitted or staler than its level allows. The faults continue beyond the given time until the
leaders have taken every commit path. The run fails if they never do, or if a leader rejects a transaction that a
replica accepted.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from samples import releases
from system import preloaded

pytestmark = pytest.mark.needs("namespaces")

SEEDS = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "1").split()]
SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "90"))


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 1300)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("members", [3, 5], ids=["three", "five"])
def test_no_local_read_is_torn_uncommitted_or_staler_than_promised(tmp_path: Path, members: int, seed: int):
    words = [sys.executable, "-m", "fault_run.on_local_reads", *map(str, (tmp_path, members, SECONDS, seed))]

    assert subprocess.run(["unshare", "--net", *words], env=preloaded.environment(), check=False).returncode == 0


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 1300)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_mixed_cluster_loses_nothing_through_upgrades_and_rollbacks(tmp_path: Path, seed: int):
    releases.unpack(releases.COMMITS[releases.PREVIOUS], tmp_path, "lib")
    words = [
        sys.executable,
        "-m",
        "fault_run.on_local_reads",
        *map(str, (tmp_path, 3, SECONDS, seed, tmp_path / "lib")),
    ]

    assert subprocess.run(["unshare", "--net", *words], env=preloaded.environment(), check=False).returncode == 0
