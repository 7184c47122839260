"""Whether a real process is running, according to /proc and the cgroups."""

import os
import signal
import subprocess

import msgspec
import pytest

from dbaccessor.network import processes
from injection import freezing


@pytest.fixture
def child():
    with subprocess.Popen(["sleep", "60"]) as started:
        yield started
        started.kill()


def test_process_runs_unless_it_is_stopped_or_dead(child):
    process, _ = processes._read(str(child.pid))
    assert processes.is_running(process)
    freezing.freeze(child)
    assert not processes.is_running(process)
    child.send_signal(signal.SIGCONT)
    assert processes.is_running(process)
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert not processes.is_running(process)
    child.wait()
    assert not processes.is_running(process)


@pytest.mark.parametrize("field", ["namespace", "start_ticks"])
def test_another_process_with_the_same_pid_does_not_count(field):
    assert processes.is_running(processes.current())
    assert not processes.is_running(msgspec.structs.replace(processes.current(), **{field: -1}))


@pytest.mark.parametrize(
    ("line", "file", "text", "is_frozen"),
    [
        ("0::/shop", "shop/cgroup.events", "populated 1\nfrozen 1\n", True),
        ("0::/shop", "shop/cgroup.events", "populated 1\nfrozen 0\n", False),
        ("0::/shop", "unified/shop/cgroup.events", "populated 1\nfrozen 1\n", True),
        ("6:freezer:/shop", "freezer/shop/freezer.state", "FROZEN\n", True),
        ("6:freezer:/shop", "freezer/shop/freezer.state", "THAWED\n", False),
        ("0::/hidden", "shop/cgroup.events", "populated 1\nfrozen 0\n", True),
    ],
)
def test_process_in_a_frozen_or_hidden_cgroup_does_not_run(tmp_path, monkeypatch, line, file, text, is_frozen):
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).write_text(text)
    monkeypatch.setattr(processes, "_CGROUPS", tmp_path)
    monkeypatch.setattr(processes, "_cgroups_of", lambda name: set() if name == "self" else {line})

    assert processes.is_running(processes.current()) is not is_frozen
