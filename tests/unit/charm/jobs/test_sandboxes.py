"""The controllerd and job sandboxes, checked with systemd's own tools."""

import dataclasses
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import paths
import workload
from controller.plugins.folder import Folder
from controller.plugins.rollout import Release, Wheel
from controller.unit import confinement
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, relation, state
from jobs import services
from options import Options

UNIT = "control/0"
CENSUS, NOTHING = Release("a", (Wheel("census", "1", "00", 1),)), Release("b")

needs_systemd = pytest.mark.needs("systemd-analyze")


def analyze(*words: str | Path) -> str:
    done = subprocess.run(["systemd-analyze", *words], capture_output=True, text=True, check=True)
    # systemd must not ignore any line, except for one setting that was added in version 255.
    assert not re.search(r"ha.controller\S*:\d+: (?!Unknown key .*PollLimitIntervalSec)", done.stderr), done.stderr
    return done.stdout


def exposure(unit_file: Path) -> float:
    return float(re.findall(r"exposure level .*: (\d+\.\d)", analyze("security", "--offline=true", unit_file))[0])


def next_start(state_dir: Path) -> Folder:
    """Do what systemd and controllerd do at a start, and check that only a process with manifolds is unconfined."""
    is_unconfined = confinement.write_drop_in(state_dir)
    folder = Folder(state_dir)
    folder.load()
    assert is_unconfined == confinement.DROP_IN.exists() == bool(folder.loaded)
    return folder


@pytest.fixture
def manifold(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """Install a manifold, as 0.3.0 stores it."""
    monkeypatch.setattr(sys, "path", list(sys.path))
    (machine.state_dir / "workers" / CENSUS.digest).mkdir(parents=True)
    stored = {"current": CENSUS.digest, "trial": None, "is-started": False, "failed": None}
    (machine.state_dir / "workers" / "state.json").write_text(json.dumps(stored))


@needs_systemd
def test_systemd_rates_controllerd_and_jobs_as_confined(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    job_units = (services.SOCKET, services.STARTER, services.SERVICE, services.SLICE)
    analyze("verify", "--man=no", *map(paths.UNIT_FILE.with_name, job_units))
    assert exposure(paths.UNIT_FILE) <= 4.0
    assert exposure(paths.UNIT_FILE.with_name(services.SERVICE)) <= 2.5


@needs_systemd
@pytest.mark.usefixtures("manifold")
def test_the_drop_in_disables_the_whole_sandbox(machine: Machine, tmp_path: Path):
    workload.install(machine.charm_dir, UNIT, Options())
    bare = tmp_path / paths.UNIT_FILE.name
    bare.write_text("[Service]\nExecStart=/bin/true\nUMask=0077\n")

    confinement.write_drop_in(machine.state_dir)

    shutil.copytree(confinement.DROP_IN.parent, f"{paths.UNIT_FILE}.d")
    assert analyze("security", "--offline=true", paths.UNIT_FILE) == analyze("security", "--offline=true", bare)


def test_exactly_the_processes_that_load_manifolds_are_unconfined(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr("faulthandler.dump_traceback_later", lambda *_, **__: None)
    (machine.state_dir / "workers" / CENSUS.digest).mkdir(parents=True)

    def is_unconfined_after_crash_of(release: Release) -> bool:
        next_start(machine.state_dir).begin_trial(release)
        next_start(machine.state_dir)
        return bool(next_start(machine.state_dir).loaded)

    def is_unconfined_with(release: Release) -> bool:
        next_start(machine.state_dir).begin_trial(release)
        next_start(machine.state_dir).accept()
        return bool(next_start(machine.state_dir).loaded)

    assert not is_unconfined_after_crash_of(CENSUS)
    assert is_unconfined_with(CENSUS)
    assert is_unconfined_after_crash_of(NOTHING)
    assert not is_unconfined_with(NOTHING)


@pytest.mark.usefixtures("manifold")
def test_the_status_says_that_a_manifold_runs_unconfined(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    confinement.write_drop_in(machine.state_dir)
    machine.units(0, 1)
    machine.controllerd.serve()
    before = dataclasses.replace(state(relation(FOUNDED, OWN), "10.0.0.4/24", leader=False), secrets={SECRET})

    with machine.controllerd:
        status = machine.run(machine.context.on.update_status(), before).unit_status

    assert status.message.endswith("; running unconfined because manifolds are installed")


@pytest.mark.usefixtures("manifold")
def test_a_removed_unit_leaves_no_unit_file_and_no_code_of_jobs(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    confinement.write_drop_in(machine.state_dir)
    (paths.JOBS_DIR / "runtime").mkdir(parents=True)

    workload.remove()

    assert [name for name in machine.content() if not name.startswith("state.removed")] == []
    assert not paths.JOBS_DIR.exists()


def test_prestart_caches_the_bytecode_of_controllerd(tmp_path: Path):
    lib = Path(confinement.__file__).parents[2]
    for name in ("controller/prestart.py", "controller/unit/confinement.py", "dbaccessor/support/files.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(lib / name, tmp_path / name)
    for name in ("controller/__init__.py", "dbaccessor/__init__.py"):
        (tmp_path / name).touch()
    (tmp_path / "controller" / "daemon.py").write_text("print('imported')")
    command = [sys.executable, "-c", "from controller import prestart; prestart.store_byte_code()"]

    def output() -> str:
        return subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True, check=True).stdout

    assert [output(), output()] == ["imported\n", ""]
    os.utime(next(tmp_path.glob("controller/__pycache__/daemon.*")), (1, 1))
    assert output() == "imported\n"


def setting(unit: str, name: str) -> str:
    (value,) = re.findall(rf"^{name}=(.*)", paths.UNIT_FILE.with_name(unit).read_text(), re.MULTILINE)
    return value


@pytest.fixture
def run_dir(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Install the charm, with the jobs' socket in a directory whose path is short enough for a socket address."""
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        monkeypatch.setattr(paths, "JOBS_SOCKET", Path(directory, "jobs.socket"))
        workload.install(machine.charm_dir, UNIT, Options())
        yield Path(directory)


def start_starter(connection: socket.socket, directory: Path, systemctl: str) -> subprocess.Popen[str]:
    """Run the command of the socket's service, with this shell command as systemctl."""
    (directory / "systemctl").write_text(f"#!/bin/sh\n{systemctl}\n")
    (directory / "systemctl").chmod(0o755)
    return subprocess.Popen(
        setting(services.STARTER, "ExecStart").split(),
        stdin=connection.fileno(),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={"PATH": str(directory)},
        text=True,
    )


def hand_over(connection: socket.socket, directory: Path, notify_socket: Path) -> str:
    """Do what systemd does for a connection, with a supervisor that only greets. Return the name of the run's user."""
    (directory / "greeter.py").write_text("import os; os.write(0, __name__.encode())")
    command = setting(services.SERVICE, "ExecStart").replace("controller.jobs.supervisor", "greeter").split()
    with start_starter(connection, directory, 'echo "$@"') as starter, socket.socket(socket.AF_UNIX) as standard_input:
        service = starter.stdout.readline().split()[-1]
        instance = service.partition("@")[2].removesuffix(".service")
        assert service.replace(instance, "") == services.SERVICE
        standard_input.connect(setting(services.SERVICE, "StandardInput").removeprefix("file:").replace("%i", instance))
        environment = {"PYTHONPATH": str(directory), "NOTIFY_SOCKET": str(notify_socket)}
        subprocess.run(command, stdin=standard_input.fileno(), env=environment, check=True)
    assert starter.returncode == 0
    return setting(services.SERVICE, "User").replace("%i", instance)


@pytest.fixture
def notifications(run_dir: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(run_dir / "notify"))
        listener.setblocking(False)
        yield listener


def test_each_run_has_its_own_valid_user_name(run_dir: Path, tmp_path: Path, notifications: socket.socket):
    """The name must not depend on the instance name from the socket, which grows with the uptime since systemd 258."""
    controllerd, connection = socket.socketpair()

    with controllerd, connection:
        users = {hand_over(connection, tmp_path, run_dir / "notify") for _ in range(2)}

    assert len(users) == 2
    assert all(re.fullmatch(r"[a-z][a-z0-9]{,30}", user) for user in users)
    assert setting(services.SERVICE, "DynamicUser") == "yes"
    assert not [path for path in run_dir.iterdir() if path.is_socket() and path.name != "notify"]


def test_a_runs_connection_stays_open_until_systemd_releases_it(
    run_dir: Path, tmp_path: Path, notifications: socket.socket
):
    controllerd, connection = socket.socketpair()
    controllerd.setblocking(False)

    with controllerd:
        with connection:
            hand_over(connection, tmp_path, run_dir / "notify")

        assert controllerd.recv(100) == b"__main__"
        with pytest.raises(BlockingIOError):
            controllerd.recv(100)
        message, (stored,), _, _ = socket.recv_fds(notifications, bufsize=100, maxfds=1)
        os.close(stored)
        assert (message, controllerd.recv(100)) == (b"FDSTORE=1", b"")


def test_a_run_that_systemd_refuses_fails_immediately(run_dir: Path, tmp_path: Path):
    controllerd, connection = socket.socketpair()

    with controllerd, connection, start_starter(connection, tmp_path, "exit 1") as starter:
        _, errors = starter.communicate(timeout=60)

    assert starter.returncode == 1
    assert "cannot start ha-controller-job-run@" in errors
    assert not [path for path in run_dir.iterdir() if path.is_socket()]
