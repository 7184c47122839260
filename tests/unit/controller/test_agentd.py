"""agentd as a process: it identifies its machine, runs until SIGTERM, and needs a valid machine.json."""

from __future__ import annotations

import io
import json
import os
import signal
import socket
import subprocess
import sys
import tarfile
import time
from pathlib import Path

from controller.domain.machines import agent_files, lifecycle
from controller.domain.providers import local
from controller.domain.providers.lxd import provider as lxd
from localjuju.systemd import unit_file
from system import preloaded

LIB = Path(__file__).parents[3] / "lib"
ABOUT = {"schema": 1, "uuid": "0b64", "number": 7, "model": "5e1f"}


def agentd(folder: Path, paths: Path = LIB) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "controller.agentd", "--state-dir", str(folder)],
        env={**os.environ, "PYTHONPATH": str(paths)},
        cwd=folder,
        stderr=subprocess.PIPE,
        text=True,
    )


def until_there(path: Path, seconds: float = 20) -> None:
    deadline = time.monotonic() + seconds
    while not path.exists():
        assert time.monotonic() < deadline, f"no {path}"
        time.sleep(0.02)


def test_agentd_identifies_itself_and_exits_on_sigterm(tmp_path: Path):
    (tmp_path / "machine.json").write_text(json.dumps(ABOUT | {"from-the-future": 1}))

    process = agentd(tmp_path)
    until_there(tmp_path / "agentd.json")
    told = json.loads((tmp_path / "agentd.json").read_text())
    process.send_signal(signal.SIGTERM)
    _, log = process.communicate(timeout=20)

    assert (told["uuid"], told["hostname"], told["pid"]) == ("0b64", socket.gethostname(), process.pid)
    assert process.returncode == 0
    assert "machine 7 of model 5e1f (0b64)" in log
    assert (tmp_path / "agentd.json").stat().st_mode & 0o777 == 0o600


def test_agentd_exits_without_a_valid_machine_json(tmp_path: Path):
    for content, reason in (
        (None, "No such file"),
        ("{", "machine.json"),
        (json.dumps(ABOUT | {"schema": 2}), "newer"),
    ):
        if content is not None:
            (tmp_path / "machine.json").write_text(content)
        words = ["--state-dir", str(tmp_path)]
        done = preloaded.Run("controller.agentd", words, preloaded.environment()).end(20)

        assert done.returncode == 1
        assert reason in done.stderr
        assert not (tmp_path / "agentd.json").exists()


def test_files_of_a_new_machine_suffice_to_run_agentd(tmp_path: Path):
    machine = lifecycle.new("0b64", 7)

    spec = agent_files.spec(machine, "5e1f")

    files = {file.path: file.text for file in spec.files}
    assert json.loads(files["/var/lib/ha-agent/machine.json"]) == ABOUT
    service = unit_file.parse(agent_files.SERVICE, files["/etc/systemd/system/ha-agentd.service"])
    assert service.start[0].argv[0] == "/var/lib/cloud/python3"
    assert (service.restart, service.wanted_by, spec.services) == ("always", ("multi-user.target",), (service.name,))
    (archive,) = spec.archives
    assert service.environment["PYTHONPATH"] == archive.folder
    assert len(archive.content) < 3 << 19  # The engine would not fit.
    with tarfile.open(fileobj=io.BytesIO(archive.content)) as packed:
        packed.extractall(tmp_path / "lib", filter="data")
    (tmp_path / "machine.json").write_text(files["/var/lib/ha-agent/machine.json"])
    process = agentd(tmp_path, tmp_path / "lib")
    until_there(tmp_path / "agentd.json")
    process.terminate()
    process.communicate(timeout=20)
    assert process.returncode == 0


def test_the_manual_names_the_status_command_of_a_provisioned_machine():
    manual = (LIB.parent / "docs/how-to/troubleshoot.md").read_text()
    (archive,) = agent_files.spec(lifecycle.new("0b64", 7), "5e1f").archives

    assert f"PYTHONPATH={archive.folder} {lxd.PYTHON} -m controller.agentd --status" in manual
    assert local.PYTHON in manual
    assert f"journalctl -u {agent_files.SERVICE.removesuffix('.service')}" in manual
