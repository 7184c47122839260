"""A full disk takes one node out of service, and the other members, the status and the margin show it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

STORY = Path(__file__).parents[3] / "support" / "scenarios" / "full_disk_story.py"


@pytest.mark.long
@pytest.mark.needs("namespaces")
def test_leader_with_full_disk_steps_down_and_returns_with_space(tmp_path: Path):
    command = ["unshare", "--mount", sys.executable, str(STORY), str(tmp_path)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=110, check=False)

    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["told"]), done.stdout + done.stderr


@pytest.mark.parametrize(
    "free", [(24 << 10,), pytest.param((0, 4 << 10, 12 << 10, 40 << 10, 60 << 10), marks=pytest.mark.long)]
)
@pytest.mark.long
@pytest.mark.needs("namespaces")
def test_repair_on_a_full_disk_changes_nothing(tmp_path: Path, free: tuple[int, ...]):
    story = STORY.with_name("full_repair_story.py")
    command = ["unshare", "--mount", sys.executable, str(story), str(tmp_path), *map(str, free)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=110, check=False)

    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["told"]), done.stdout + done.stderr


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.long)])
@pytest.mark.needs("namespaces")
def test_node_started_on_full_disk_keeps_data_and_serves_later(tmp_path: Path, count: int):
    story = STORY.with_name("full_start_story.py")
    command = ["unshare", "--mount", sys.executable, str(story), str(tmp_path), str(count)]

    done = subprocess.run(command, capture_output=True, text=True, timeout=110, check=False)

    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["told"]), done.stdout + done.stderr
