"""A run ends when its watcher, init or daemon dies, and leaves nothing on the machine."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from clusters import pulse_run
from localjuju.client import Client, ClientError, NotRunning
from message_facts import with_facts


@pytest.fixture
def deployed(tmp_path):
    with pulse_run.pulse_run(tmp_path, preload=()) as run:
        _deploy(run.client)  # Not settled: the run ends in the middle of hooks.
        yield run


def _deploy(client):
    client.call("deploy", path=str(pulse_run.CHARM), name="controller", units=2)
    client.wait(_hosts_are_up, 60, "both hosts to be up")


def _hosts_are_up(status):
    return all(m["machine-status"]["current"] == "running" for m in status["machines"].values())


def _daemon_of(client):
    init = client.home.read_run().init
    children = Path(f"/proc/{init}/task/{init}/children").read_text().split()
    return next(int(p) for p in children if b"localjuju" in Path(f"/proc/{p}/cmdline").read_bytes())


def _assert_gone(client, spaces):
    pulse_run.until(lambda: not spaces.holders(), 10, "all processes of the run to end")
    pulse_run.until(lambda: not client.home.path.exists(), 10, "the run's files to be removed")
    pulse_run.assert_nothing_left(client, spaces)


def test_a_run_whose_logs_cannot_be_kept_does_not_start(tmp_path):
    (tmp_path / "file").touch()
    client = Client(tmp_path / "home")

    with pytest.raises(ClientError, match=with_facts("cannot save logs", "/file/logs", "Not a directory")):
        client.bootstrap(keep_logs=tmp_path / "file" / "logs")

    assert not client.home.path.exists()


def test_destroy_leaves_nothing(deployed):
    spaces = pulse_run.namespaces_of(deployed.client)

    assert deployed.client.destroy() is True

    pulse_run.assert_nothing_left(deployed.client, spaces)
    with pytest.raises(NotRunning):
        deployed.client.status()


def test_a_killed_daemon_leaves_nothing(deployed):
    spaces = pulse_run.namespaces_of(deployed.client)

    os.kill(_daemon_of(deployed.client), signal.SIGKILL)

    _assert_gone(deployed.client, spaces)


def test_killed_init_leaves_nothing(deployed):
    spaces = pulse_run.namespaces_of(deployed.client)

    os.kill(deployed.client.home.read_run().init, signal.SIGKILL)

    _assert_gone(deployed.client, spaces)


def test_killed_watcher_ends_all_processes_and_destroy_removes_the_files(deployed):
    spaces = pulse_run.namespaces_of(deployed.client)

    os.kill(deployed.client.home.read_run().watcher, signal.SIGKILL)

    pulse_run.until(lambda: not spaces.holders(), 10, "all processes of the run to end")
    deployed.client.destroy()
    pulse_run.assert_nothing_left(deployed.client, spaces)


def test_bootstrap_reuses_the_home_of_a_killed_watcher(tmp_path):
    with pulse_run.pulse_run(tmp_path, preload=()) as run:
        spaces = pulse_run.namespaces_of(run.client)
        os.kill(run.client.home.read_run().watcher, signal.SIGKILL)
        pulse_run.until(lambda: not spaces.holders(), 10, "all processes of the run to end")

        run.client.bootstrap()

        assert run.client.status()["applications"] == {}


def test_destroy_kills_a_hung_daemon(deployed):
    spaces = pulse_run.namespaces_of(deployed.client)
    os.kill(_daemon_of(deployed.client), signal.SIGSTOP)

    deployed.client.destroy()

    pulse_run.assert_nothing_left(deployed.client, spaces)


def test_run_ends_with_its_die_with_process(tmp_path):
    client = Client(tmp_path / "home")
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as companion:
        client.bootstrap(die_with=companion.pid)
        _deploy(client)
        spaces = pulse_run.namespaces_of(client)
        assert spaces

        companion.kill()

    _assert_gone(client, spaces)


def test_home_with_foreign_files_is_refused(tmp_path):
    (tmp_path / "thesis.txt").write_text("years of work")

    with pytest.raises(ClientError, match="not empty"):
        Client(tmp_path).bootstrap()
    Client(tmp_path).destroy()

    assert (tmp_path / "thesis.txt").read_text() == "years of work"


def test_home_below_an_overlaid_directory_is_refused():
    with pytest.raises(ClientError, match="choose another"):
        Client("/etc/localjuju-test").bootstrap()
