"""The metrics and probes of `dbaccessor serve`, with the distribution's Prometheus."""

import subprocess
import sys
from pathlib import Path

import pytest

from system import prometheus_server

STORY = Path(__file__).parents[3] / "support" / "scenarios" / "serve_story.py"

pytestmark = [pytest.mark.long, pytest.mark.timeout(600), pytest.mark.needs("namespaces")]


def play(story, folder):
    line = ["unshare", "--mount", "--net", sys.executable, STORY, story, folder]
    return subprocess.run(line, timeout=580, check=False).returncode


def test_the_charms_alerts_and_dashboard_work_and_liveness_needs_no_quorum(tmp_path):
    prometheus_server.program("prometheus")

    assert play("alerts", tmp_path) == 0


def test_full_disk_is_reported_by_ready_and_writes_but_does_not_fail_liveness(tmp_path):
    assert play("full_disk", tmp_path) == 0
