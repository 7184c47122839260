"""Under overlapping member, disk and network faults, a healthy majority keeps accepting writes and loses nothing."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from fault_run import progress
from fault_run.clients import PATHS
from fault_run.progress import Fault

SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "60"))
SEEDS = os.environ.get("HA_CONTROLLER_SEEDS", "1 2").split()


def test_a_majority_is_healthy_if_its_members_and_links_have_no_fault():
    cut = Fault("link cut", (0, 1))

    assert progress.sound_majorities(3, []) == [{0, 1, 2}]
    assert progress.sound_majorities(3, [cut]) == [{0, 2}, {1, 2}]
    assert progress.sound_majorities(3, [cut, Fault("killed", (0,))]) == [{1, 2}]
    assert progress.sound_majorities(3, [cut, Fault("killed", (2,))]) == []


@pytest.mark.long
@pytest.mark.timeout(300 + SECONDS)
@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.needs("namespaces")
def test_a_healthy_majority_writes_within_15_s(tmp_path, members, seed):
    namespaces = ("unshare", "--net", "--mount", "--propagation", "private", "--kill-child", "--fork")
    done = subprocess.run(
        [*namespaces, sys.executable, "-m", "fault_run.progress", tmp_path, str(members), seed, str(SECONDS)],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, PATHS))},
        capture_output=True,
        text=True,
        timeout=280 + SECONDS,
        check=False,
    )

    print(*done.stdout.splitlines()[-2:], sep="\n")
    assert done.returncode == 0, f"logs in {tmp_path}\n{done.stdout[-3000:]}\n{done.stderr[-6000:]}"
