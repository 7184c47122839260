"""Under overlapping member, disk and network faults, a healthy majority keeps accepting writes and loses nothing."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from fault_run import health_verdict, progress
from fault_run.clients import PATHS
from fault_run.progress import Fault
from samples import releases

SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "60"))
SEEDS = os.environ.get("HA_CONTROLLER_SEEDS", "1 2").split()


def test_a_majority_is_healthy_if_its_members_and_links_have_no_fault():
    cut = Fault("link cut", (0, 1))

    assert progress.sound_majorities(3, []) == [{0, 1, 2}]
    assert progress.sound_majorities(3, [cut]) == [{0, 2}, {1, 2}]
    assert progress.sound_majorities(3, [cut, Fault("killed", (0,))]) == [{1, 2}]
    assert progress.sound_majorities(3, [cut, Fault("killed", (2,))]) == []


@pytest.mark.parametrize(
    ("pause_seconds", "stalled", "finding"),
    [
        (30, range(20, 42), None),
        (19, (), None),
        (30, (), "reported healthy"),
        (30, range(20, 33), "reported healthy"),
        (30, range(20, 51), "reported a stall"),
        (1, range(20, 22), "reported a stall"),
    ],
)
def test_reported_health_must_agree_with_the_writes(pause_seconds, stalled, finding):
    samples = [
        {"member": 0, "at": at, "health": "degraded" if at in stalled else "healthy", "stall": at in stalled}
        for at in range(60)
    ]

    problems = health_verdict.problems(samples, [*range(11), *range(10 + pause_seconds, 60)])

    assert [finding in problem for problem in problems] == [True] if finding else not problems


@pytest.mark.long
@pytest.mark.timeout(300 + SECONDS)
@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.needs("namespaces", "tc")
def test_a_healthy_majority_writes_within_15_s(tmp_path, members, seed):
    run(tmp_path, str(members), seed, str(SECONDS))


@pytest.mark.long
@pytest.mark.timeout(900 + SECONDS)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.needs("namespaces", "tc")
def test_progress_in_a_mixed_cluster(tmp_path, seed):
    releases.unpack(releases.COMMITS[releases.PREVIOUS], tmp_path, "lib")

    run(tmp_path, "3", seed, str(SECONDS), tmp_path / "lib")


def run(tmp_path, *arguments):
    namespaces = ("unshare", "--net", "--mount", "--propagation", "private", "--kill-child", "--fork")
    done = subprocess.run(
        [*namespaces, sys.executable, "-m", "fault_run.progress", tmp_path, *arguments],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, PATHS))},
        capture_output=True,
        text=True,
        timeout=280 + SECONDS,
        check=False,
    )

    print(*done.stdout.splitlines()[-2:], sep="\n")
    assert done.returncode == 0, f"logs in {tmp_path}\n{done.stdout[-3000:]}\n{done.stderr[-6000:]}"
