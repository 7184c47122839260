"""A demo that is stopped midway leaves nothing behind, with SIGINT or with SIGKILL."""

from __future__ import annotations

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import pulse_run
from system.leftovers import remains

ROOT = Path(__file__).parents[2]


@pytest.fixture
def demo(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """A demo whose run lives below tmp_path, told to a pipe."""
    process = subprocess.Popen(
        # Whoever runs the tests in the background ignores the signal, and so would all that is started here.
        ["env", "--default-signal=INT", sys.executable, "-m", "demo", "--json", str(tmp_path / "out.json")],
        cwd=ROOT,
        env=os.environ | {"TMPDIR": str(tmp_path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    yield process
    process.kill()
    process.wait()
    assert process.stdout is not None
    process.stdout.close()


def read_until(demo: subprocess.Popen[str], wanted: str, seconds: float) -> str:
    assert demo.stdout is not None
    told = ""
    deadline = time.monotonic() + seconds
    while not re.search(wanted, told):
        readable, _, _ = select.select([demo.stdout], [], [], max(0.0, deadline - time.monotonic()))
        line = demo.stdout.readline() if readable else ""
        assert line, f"the demo did not get to {wanted!r}:\n{told}"
        told += line
    return told


def until_nothing_remains(folder: Path, seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while left := remains(folder):
        assert time.monotonic() < deadline, f"left behind: {left}"
        select.select([], [], [], 0.05)


@pytest.mark.long
def test_sigint_leaves_nothing_of_the_demo(demo: subprocess.Popen[str], tmp_path: Path):
    read_until(demo, "deploy", 60)
    pulse_run.until(lambda: "localjuju.hosts.pid1" in str(remains(tmp_path)), 60, "the first unit's host")

    demo.send_signal(signal.SIGINT)

    assert demo.wait(timeout=60) == 130
    until_nothing_remains(tmp_path, 1)
    assert '"ok": false' in (tmp_path / "out.json").read_text()


@pytest.mark.parametrize("seconds", [1.5, *(pytest.param(s, marks=pytest.mark.long) for s in (0.3, 4.0))])
def test_nothing_remains_after_sigkill_at_any_moment(demo: subprocess.Popen[str], tmp_path: Path, seconds: float):
    read_until(demo, "bootstrap", 30)
    select.select([], [], [], seconds)

    demo.kill()

    demo.wait()
    until_nothing_remains(tmp_path, 20)


@pytest.mark.long
@pytest.mark.parametrize("broken", ["src/reconcile.py", "lib/controller/daemon.py"])
def test_failed_hook_or_service_stops_the_demo_immediately(tmp_path: Path, broken: str):
    copy = tmp_path / "copy"
    shutil.copytree(ROOT, copy, ignore=shutil.ignore_patterns(".*", "build", "docs", "tests"))
    (copy / broken).write_text("raise SystemExit('broken on purpose')")

    command = [sys.executable, "-m", "demo", "--quick"]
    done = subprocess.run(command, cwd=copy / "tools", capture_output=True, text=True, timeout=100, check=False)

    assert done.returncode == 1
    assert "the deployment failed" in done.stdout
    assert "broken on purpose" in done.stdout
