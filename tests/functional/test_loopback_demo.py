"""When namespaces are unavailable, the quick demo runs real controllers on loopback addresses."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from clusters.agentd_process import until
from message_facts import has_facts
from system.leftovers import remains

WITHOUT_NAMESPACES = """
import runpy
from localjuju import prerequisites
prerequisites.problem = lambda: "the obstacle and its remedy"
runpy.run_module("demo", run_name="__main__")
"""


@pytest.fixture
def folder():
    """`tmp_path` is too long for the controllers' sockets."""
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)


@contextlib.contextmanager
def started(folder, *words, **environment):
    with subprocess.Popen(
        [sys.executable, "-c", WITHOUT_NAMESPACES, *words],
        env=os.environ | environment | {"TMPDIR": str(folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        process_group=0,
    ) as demo:
        try:
            yield demo
        finally:
            demo.kill()


@pytest.mark.long  # `scripts/test --quick` runs it too.
@pytest.mark.timeout(300)
def test_quick_demo_shows_each_part_of_the_design_and_leaves_nothing(folder):
    with started(folder, "--quick", "--json", folder / "out.json") as demo:
        told, _ = demo.communicate()

    assert demo.returncode == 0, told
    assert has_facts(told.splitlines()[0], "loopback", "hooks", "the obstacle and its remedy")
    checks = " ".join(check["name"] for check in json.loads((folder / "out.json").read_text())["checks"])
    assert has_facts(checks, "address", "three voters", "agent", "client", "single-instance worker", "survivor", "row")
    assert remains(folder) == []


def test_failed_deploy_ends_the_demo_with_the_controller_s_error(folder):
    with started(folder, "--quick", HA_CONTROLLER_LIBDQLITE="no-such-library") as demo:
        told, _ = demo.communicate(timeout=60)

    assert demo.returncode == 1
    assert has_facts(told, "deployment failed", "controller/0")
    assert "no-such-library" in told
    assert remains(folder) == []


@pytest.mark.long
@pytest.mark.parametrize("words", [[], ["--quick", "--keep"]])
def test_unsupported_variants_suggest_the_one_that_works(folder, words):
    with started(folder, *words) as demo:
        told, _ = demo.communicate()

    assert demo.returncode == 1
    assert "the obstacle and its remedy" in told
    assert "scripts/demo --quick" in told


@pytest.mark.long
@pytest.mark.parametrize(("number", "status"), [(signal.SIGINT, 130), (signal.SIGKILL, -signal.SIGKILL)])
def test_signal_leaves_no_controller_agent_or_file(folder, number, status):
    with started(folder, "--quick") as demo:
        assert any("waits for its address" in line for line in demo.stdout)
        assert "controller.agentd" in str(remains(folder))
        os.killpg(demo.pid, number)
        assert "Traceback" not in demo.stdout.read()
        assert demo.wait() == status

    until(lambda: not remains(folder), "nothing remains")
