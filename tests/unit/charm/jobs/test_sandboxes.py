"""The controllerd and job sandboxes, checked with systemd's own tools."""

import dataclasses
import json
import os
import re
import shutil
import subprocess
import sys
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

    analyze("verify", "--man=no", paths.UNIT_FILE.with_name(services.SOCKET), paths.UNIT_FILE.with_name(services.SLICE))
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


def test_the_user_of_a_run_has_a_short_enough_name_on_the_charms_base(machine: Machine):
    """Later versions of systemd add a socket cookie and a pidfd id to the instance. A new base must allow for them."""
    longest_instance = {"ubuntu@24.04": f"{2**32 - 1}-{2**22}-0"}
    (base,) = set(re.findall(r"ubuntu@[\d.]+", (Path(__file__).parents[4] / "charmcraft.yaml").read_text()))
    workload.install(machine.charm_dir, UNIT, Options())

    (user,) = re.findall(r"\nUser=(.*)", paths.UNIT_FILE.with_name(services.SERVICE).read_text())

    assert len(user.replace("%i", longest_instance[base])) <= 31
