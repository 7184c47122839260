"""The distribution's Prometheus scrapes a real cluster, and each alert fires for its corresponding fault."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from system import prometheus_server

STORY = Path(__file__).parents[2] / "support" / "scenarios" / "alerts_story.py"


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.needs("namespaces", "tc")
def test_healthy_cluster_is_silent_and_each_alert_fires_for_its_fault(tmp_path: Path):
    prometheus_server.program("prometheus")
    command = ["unshare", "--mount", "--net", sys.executable, str(STORY), str(tmp_path)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=580, check=False)

    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["told"]), done.stdout + done.stderr
