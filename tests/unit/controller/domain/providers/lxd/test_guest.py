"""The installation inside a container, simulated in a temporary directory."""

import stat
import sys
from pathlib import Path

import msgspec
import pytest

from controller.domain.machines import agent_files
from controller.domain.machines.lifecycle import Machine
from controller.domain.providers.interface import Archive, File, Spec
from controller.domain.providers.lxd import guest


def uploaded(folder: Path, *archives: Archive) -> Path:
    path = folder / guest.UPLOAD.format("1")
    path.write_bytes(msgspec.json.encode(Spec("m", (File(str(folder / "agent.conf"), "first secret"),), archives)))
    return path


def test_a_late_installation_keeps_the_agents_own_secret(tmp_path: Path):
    guest.install(uploaded(tmp_path), ["true"])
    (tmp_path / "agent.conf").write_text("own secret")
    late = uploaded(tmp_path)

    guest.install(late, ["true"])

    assert (tmp_path / "agent.conf").read_text() == "own secret"
    assert not late.exists()


def test_an_installation_whose_self_test_failed_is_not_done(tmp_path: Path):
    with pytest.raises(SystemExit, match=str(guest.UNFIT)):
        guest.install(uploaded(tmp_path), ["false"])

    guest.install(uploaded(tmp_path), ["true"])

    assert stat.S_IMODE((tmp_path / "agent.conf").stat().st_mode) == 0o600


def test_the_archives_suffice_for_a_python_without_packages(tmp_path: Path):
    spec = agent_files.spec(Machine("0b64", 7, provider="lxd+https://lxd:8443/default"), "5e1f")
    archives = [Archive(str(tmp_path / "lib"), archive.content) for archive in spec.archives]
    self_test = ["env", f"PYTHONPATH={tmp_path}/lib", sys.executable, "-SP", "-c", "import controller.agentd"]

    guest.install(uploaded(tmp_path, *archives), self_test)

    assert (tmp_path / guest.DONE).exists()
