"""What a user installs: the wheel, the project from a path, and the project from a git URL."""

import contextlib
import email
import os
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import memberprocesses

ROOT = Path(__file__).parents[2]
NETWORK = f"127.87.{os.getpid() % 250}."


@pytest.fixture(scope="module")
def wheel():
    given = os.environ.get("HA_CONTROLLER_WHEEL")
    return Path(given or subprocess.check_output([ROOT / "scripts" / "wheel"], text=True).splitlines()[-1])


@pytest.fixture
def checkout(tmp_path):
    """A copy with the changes that are not committed yet, and without anything built."""
    (tmp_path / "checkout").mkdir()
    listed = "git ls-files -z --cached --others --exclude-standard"
    copy = f'set -o pipefail; {listed} | tar --null --ignore-failed-read -cT - | tar -xC "$0"'
    subprocess.run(["bash", "-c", copy, tmp_path / "checkout"], cwd=ROOT, check=True)
    return tmp_path / "checkout"


def installed(folder, requirement):
    """Return the Python of a new venv that has this requirement."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder / "venv"], check=True)
    pip = [sys.executable, "-m", "pip", "--python", folder / "venv/bin/python"]
    subprocess.run([*pip, "install", "-q", "--no-compile", requirement], env=outside(), check=True)
    return folder / "venv/bin/python"


def outside():
    return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}


def visits(python, readme, folder):
    """Run the first program of `readme` three times. Return what the last member to write has counted."""
    program = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)[0].replace("127.0.0.", NETWORK)
    options = {"cwd": folder, "env": {}, "text": True, "stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with contextlib.ExitStack() as stack:
        members = []
        for n in "123":
            member = subprocess.Popen([*memberprocesses.SHELL, python, "-u", "-c", program, NETWORK + n], **options)
            members.append(stack.enter_context(member))
            stack.callback(member.kill)
        counted = max(member.stdout.readline() for member in members)
        for member in members:
            print(file=member.stdin, flush=True)
        assert [member.wait() for member in members] == [0] * 3
    return counted


def metadata(wheel):
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
        return email.message_from_string(archive.read(name).decode())


def test_twine_accepts_the_wheel_and_it_names_its_licences(wheel, tmp_path):
    subprocess.run([installed(tmp_path, "twine"), "-m", "twine", "check", "--strict", wheel], check=True)

    said = metadata(wheel)
    assert "LGPL-3.0-only" in said["License-Expression"]
    assert {"LICENSE", "libdqlite.txt", "liblz4.txt", "libuv.txt"} <= {
        Path(f).name for f in said.get_all("License-File")
    }
    assert "Topic :: Database" in said.get_all("Classifier")
    assert re.findall(r"\]\((?!https://)", said.get_payload()) == [], "a relative link leads nowhere on PyPI"


def test_the_wheel_runs_both_readmes(wheel, tmp_path):
    python = installed(tmp_path, wheel)

    for n, readme in enumerate((metadata(wheel).get_payload(), (ROOT / "README.md").read_text())):
        (tmp_path / str(n)).mkdir()
        assert visits(python, readme, tmp_path / str(n)) == "3 visits\n"


@pytest.mark.parametrize("source", ["{}", "git+file://{}"])
def test_pip_installs_the_project_and_it_runs_the_readme_without_the_checkout(source, checkout, tmp_path):
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for words in (["init", "-q"], ["add", "."], ["commit", "-qm", "all"]):
        subprocess.run([*git, *words], cwd=checkout, check=True)

    python = installed(tmp_path, source.format(checkout))
    checkout.rename(tmp_path / "gone")

    assert visits(python, (ROOT / "README.md").read_text(), tmp_path) == "3 visits\n"
    subprocess.run([python.with_name("hactl"), "--version"], env={}, check=True)
    (packages,) = tmp_path.glob("venv/lib/*/site-packages")
    assert [f for f in (ROOT / "lib").rglob("*.sql") if not (packages / f.relative_to(ROOT / "lib")).exists()] == []
