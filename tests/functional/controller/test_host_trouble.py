"""Trouble on controllerd's and agentd's own machine: their logs, their limits and their sockets."""

import resource
import signal
import subprocess
import sys
import time

import pytest

from clusters import hactl
from clusters.loopback import Cluster
from controller.unit import control_client, unix_http
from controller.unit.failure import UNREACHABLE, Failure
from injection.log_pipe import LogPipe
from message_facts import has_facts
from system import preloaded


@pytest.fixture
def log(tmp_path):
    with LogPipe(tmp_path / "log") as pipe:
        yield pipe


@pytest.fixture
def cluster(tmp_path, log):
    with Cluster(tmp_path, block=62) as controllers:
        controllers.log_paths = {0: log.path}
        yield controllers


def test_controllerd_starts_with_a_stalled_log_and_a_shells_file_limit(cluster, log):
    cluster.before = ["prlimit", "--nofile=1024:4096"]

    with log.stalled():
        cluster.form(1)

    assert resource.prlimit(cluster.pid(0), resource.RLIMIT_NOFILE)[0] == 4096
    cluster.wait(lambda: "bootstrap" in log.text(), "the queued lines arrive")


@pytest.mark.long
def test_controllerd_exits_after_a_crash_although_its_log_is_stalled(cluster, log):
    cluster.before = ["prlimit", "--core=0"]
    cluster.form(1)

    with log.stalled():
        cluster.signal(0, signal.SIGSEGV)

        cluster.wait(lambda: cluster.exit_status(0), "controllerd exits with a failure status")


def test_hactl_tells_a_hung_controllerd_and_a_deleted_socket_from_a_stopped_one(cluster):
    cluster.form(1)

    cluster.freeze(0)
    with pytest.raises(Failure) as hung:
        control_client.ask(cluster.state_dir(0), "GET", "/status", timeout_seconds=0.1)
    cluster.signal(0, signal.SIGCONT)
    (cluster.state_dir(0) / unix_http.CONTROL).unlink()
    without_socket = hactl.run(cluster.state_dir(0), "status")
    cluster.kill(0)
    stopped = hactl.run(cluster.state_dir(0), "status")

    assert has_facts(str(hung.value), "running but not responding", "systemctl restart")
    assert has_facts(without_socket.stderr, "socket has been deleted", "systemctl restart")
    assert "is not running" in stopped.stderr
    assert without_socket.returncode == stopped.returncode == UNREACHABLE


@pytest.mark.long
def test_agentd_runs_and_stops_with_a_stalled_log(tmp_path, log):
    (tmp_path / "agent.conf").touch()
    line = [sys.executable, "-m", "controller.agentd", "--state-dir", tmp_path]

    with log.stalled(), log.path.open("wb") as stderr:
        agentd = subprocess.Popen(line, env=preloaded.environment(), stderr=stderr)
        try:
            deadline = time.monotonic() + 30
            while not (tmp_path / "agentd-state.json").exists():
                assert time.monotonic() < deadline
                time.sleep(0.05)
            agentd.terminate()

            assert agentd.wait(30) == 0
        finally:
            agentd.kill()
            agentd.wait()
