"""Every script has help text, is executable and is valid shell."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from message_facts import has_facts
from samples import job_files

ROOT = Path(__file__).parents[2]
# With a suffix it is a module that one of them runs.
SCRIPTS = sorted(path for path in (ROOT / "scripts").iterdir() if path.is_file() and not path.suffix)


def test_the_two_commands_of_the_readme_are_there():
    assert {"demo", "test", "setup", "localjuju"} <= {path.name for path in SCRIPTS}


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: path.name)
def test_help_says_what_it_does_from_any_folder(script: Path, tmp_path: Path):
    done = subprocess.run(
        [script, "--help"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
    )

    assert done.returncode == 0, done.stderr
    assert "usage" in done.stdout.lower()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("is_set_up", [False, True])
def test_localjuju_help_does_not_run_setup(tmp_path: Path, is_set_up: bool):
    (tmp_path / "scripts").mkdir()
    script = shutil.copy(ROOT / "scripts" / "localjuju", tmp_path / "scripts")  # There is no setup beside the copy.
    if is_set_up:
        (tmp_path / "tools").symlink_to(ROOT / "tools")
        python = tmp_path / ".venv" / "bin" / "python"
        python.parent.mkdir(parents=True)
        python.write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
        python.chmod(0o755)
        (tmp_path / ".venv" / ".ready-runtime").touch()

    done = subprocess.run([script, "--help"], capture_output=True, text=True, timeout=60, check=False)

    assert done.returncode == 0, done.stderr
    assert "usage" in done.stdout
    assert ("add-unit" in done.stdout) == is_set_up


@pytest.mark.parametrize("script", [*SCRIPTS, ROOT / ".ci" / "run"], ids=lambda path: path.name)
def test_scripts_are_executable_and_parse(script: Path):
    assert os.access(script, os.X_OK)
    if script.read_text().startswith("#!/usr/bin/env bash"):
        subprocess.run(["bash", "-n", script], check=True, timeout=10)


def test_demo_and_setup_reject_unknown_arguments():
    for script in ("setup", "demo"):
        done = subprocess.run(
            [ROOT / "scripts" / script, "--no-such-option"], capture_output=True, timeout=60, check=False
        )
        assert done.returncode == 2


def pack_on_ubuntu(
    tmp_path: Path, charmcraft: str, *arguments: str, release: str = "24.04"
) -> subprocess.CompletedProcess[str]:
    """Run a copy of scripts/pack with this shell text as charmcraft. `tox -e charmcraft` runs the real one."""
    for folder in ("scripts", "build", "bin"):
        (tmp_path / folder).mkdir()
    shutil.copy(ROOT / "scripts" / "pack", tmp_path / "scripts")
    for old in ("ha-controller_ubuntu@24.04-amd64.charm", "build/ha-controller_ubuntu@24.04-amd64.charm"):
        (tmp_path / old).write_text("old")
    (tmp_path / "os-release").write_text(f"ID=ubuntu\nVERSION_ID={release}\n")
    for name, text in {
        "dpkg": "echo amd64",
        "charmcraft": f'echo $1 >>calls; [ "$1" = pack ] || exit 0; {charmcraft}',
    }.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    inside = 'mount --bind os-release /etc/os-release && PATH="$PWD/bin:$PATH" scripts/pack "$@"'
    command = ["unshare", "--mount", "sh", "-c", inside, "sh", *arguments]
    return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.needs("namespaces")
def test_pack_prints_the_file_that_charmcraft_has_just_made(tmp_path: Path):
    done = pack_on_ubuntu(tmp_path, "echo new >ha-controller_ubuntu@24.04-amd64.charm")

    assert (done.returncode, done.stdout) == (0, f"{tmp_path}/build/ha-controller_ubuntu@24.04-amd64.charm\n")
    assert Path(done.stdout.strip()).read_text() == "new\n"
    assert (tmp_path / "calls").read_text().split()[-2:] == ["clean", "pack"]  # A used container keeps deleted files.


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize(
    ("release", "arguments", "base"),
    [
        ("26.04", (), "ubuntu@26.04"),
        ("22.04", (), "ubuntu@24.04"),
        ("24.04", ("--base", "ubuntu@26.04"), "ubuntu@26.04"),
        ("26.04", ("--base=ubuntu@24.04",), "ubuntu@24.04"),
    ],
)
def test_pack_builds_for_the_hosts_base_by_default(tmp_path: Path, release: str, arguments: tuple[str, ...], base: str):
    done = pack_on_ubuntu(tmp_path, "echo $3 >ha-controller_${3%:*}-amd64.charm", *arguments, release=release)

    assert done.stdout == f"{tmp_path}/build/ha-controller_{base}-amd64.charm\n"
    assert Path(done.stdout.strip()).read_text() == f"{base}:amd64\n"


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("arguments", [("--base", "ubuntu@22.04"), ("--base", "ubuntu@26.04", "--assemble")])
def test_pack_refuses_a_base_that_it_cannot_build_for(tmp_path: Path, arguments: tuple[str, ...]):
    done = pack_on_ubuntu(tmp_path, "true", *arguments)

    assert done.returncode != 0
    assert done.stdout == ""
    assert arguments[1] in done.stderr


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("charmcraft", ["true", "exit 1"])
def test_pack_fails_without_a_new_file_and_prints_no_old_one(tmp_path: Path, charmcraft: str):
    done = pack_on_ubuntu(tmp_path, charmcraft)

    assert (done.returncode, done.stdout) == (1, "")
    assert "packing with" in done.stderr


@pytest.mark.needs("namespaces")
def test_pack_names_a_socket_that_charmcraft_cannot_copy(tmp_path: Path):
    (tmp_path / "data").mkdir()
    os.mknod(tmp_path / "data" / "control.socket", stat.S_IFSOCK | 0o600)

    done = pack_on_ubuntu(tmp_path, "cat data/* 2>/dev/null")

    assert (done.returncode, done.stdout) == (1, "")
    assert "data/control.socket" in done.stderr
    assert "download" not in done.stderr


@pytest.mark.parametrize(
    ("command", "system", "advice"),
    [("demo", "Darwin", "only on Linux"), ("test", "Darwin", "only on Linux"), ("demo", "Linux", "util-linux")],
)
def test_readme_commands_say_in_one_line_that_they_need_linux_and_flock(tmp_path: Path, command, system, advice):
    for program in ("bash", "dirname", "id"):
        (tmp_path / program).symlink_to(shutil.which(program))
    (tmp_path / "uname").write_text(f"#!/bin/sh\necho {system}\n")
    (tmp_path / "uname").chmod(0o755)

    line = [ROOT / "scripts" / command, "--quick"]
    done = subprocess.run(line, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)

    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1)
    assert advice in done.stderr


def test_wheel_says_in_one_line_what_to_install(tmp_path: Path):
    for program in ("bash", "dirname"):
        (tmp_path / program).symlink_to(shutil.which(program))
    environment = {"PATH": str(tmp_path), "PYTHON": sys.executable}

    done = subprocess.run([ROOT / "scripts/wheel"], env=environment, capture_output=True, text=True, check=False)

    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (1, "", 1)
    assert "install a C compiler, make; " in done.stderr


def run_setup(checkout: Path, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a copy of scripts/setup. It needs no engine, and fails when it starts to install packages."""
    (checkout / "scripts").mkdir(exist_ok=True)
    (checkout / "engine.py").touch()
    for name in ("scripts/setup", ".python-version", "pyproject.toml"):
        shutil.copy(ROOT / name, checkout / name)
    # With these programs present, the script installs no system package.
    (checkout / "bin").mkdir(exist_ok=True)
    for name in ("ip", "nft", "unshare", "ps", "mount", "setpriv", "setsid", "cc", "make"):
        (checkout / "bin" / name).touch(0o755)
    environment = {"PATH": f"/usr/bin:/bin:{checkout}/bin", "TMPDIR": str(checkout), **variables}
    command = [checkout / "scripts/setup", "--runtime", *words]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)


def test_setup_rejects_a_named_python_that_is_unsuitable(tmp_path: Path):
    done = run_setup(tmp_path, PYTHON="/bin/false")

    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert has_facts(done.stderr, "PYTHON=/bin/false", "3.12")


def test_setup_replaces_a_venv_of_another_python_unless_it_only_checks(tmp_path: Path):
    old_python = tmp_path / ".venv/bin/python"
    old_python.parent.mkdir(parents=True)
    old_python.write_text("#!/bin/sh\necho /opt/another/bin/python\n")
    old_python.chmod(0o755)

    checked = run_setup(tmp_path, "--check", PYTHON=sys.executable)
    assert (checked.returncode, old_python.is_symlink()) == (1, False)
    assert "missing: a .venv with" in checked.stderr

    run_setup(tmp_path, PYTHON=sys.executable)
    assert old_python.resolve() == Path(sys.executable).resolve()


@pytest.mark.needs("root")
def test_setup_runs_for_another_user_after_root_has_left_its_lock_file():
    with job_files.open_folder() as folder:
        (folder / "scripts").mkdir()
        shutil.copy(ROOT / ".python-version", folder)
        command = [shutil.copy(ROOT / "scripts/setup", folder / "scripts"), "--check", "--wheel"]
        options = {"env": {"PATH": "/usr/bin:/bin", "TMPDIR": str(folder)}, "capture_output": True, "check": False}

        first = subprocess.run(command, umask=0o077, **options)
        second = subprocess.run(command, user=65534, group=65534, extra_groups=[], **options)

    assert first.stderr.startswith(b"setup: ")
    assert (second.returncode, second.stderr) == (first.returncode, first.stderr)
