"""No acknowledged write is lost when all disks lose their unsynced data simultaneously while clients are writing."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from fault_run.clients import PATHS

pytestmark = pytest.mark.needs("namespaces")


@pytest.mark.timeout(240)
@pytest.mark.parametrize("rounds", [1, pytest.param(6, marks=pytest.mark.long)])
def test_a_power_cut_of_all_disks_loses_nothing_acknowledged(tmp_path: Path, rounds: int):
    # The mounts live in a namespace of their own, and end with it whatever happens here.
    done = subprocess.run(
        [
            *("unshare", "--mount", "--propagation", "private", "--kill-child", "--fork"),
            *(sys.executable, "-m", "fault_run.power_loss", str(tmp_path), "1", str(rounds)),
        ],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, PATHS))},
        capture_output=True,
        text=True,
        timeout=220,
        check=False,
    )

    assert done.returncode == 0, f"history in {tmp_path}\n{done.stdout}\n{done.stderr[-3000:]}"
