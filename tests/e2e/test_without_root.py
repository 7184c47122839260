"""An ordinary user runs localjuju and the demo, in a user namespace. Root runs these tests as nobody."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from clusters import pulse_run
from plugins import capabilities

ROOT = Path(__file__).parents[2]
NOBODY = 65534

Shell = Callable[..., str]


def as_nobody(folder: Path) -> list[str]:
    """Return the words before a command that run it as nobody, even if this checkout is below a private folder."""
    needed = sorted({Path(path).resolve() for path in (ROOT, sys.prefix, sys.base_prefix)})
    private = sorted({parent for path in needed for parent in path.parents if not parent.stat().st_mode & 0o001})
    # In a mount namespace of this command, an empty folder covers each private one, and shows only what is needed.
    steps = [f"exec {fd}<'{path}'" for fd, path in enumerate(needed, 3)]
    steps += [f"mount --mkdir -t tmpfs -o mode=755 tmpfs '{path}'" for path in private]
    steps += [f"mount --mkdir -c --rbind /proc/self/fd/{fd} '{path}'" for fd, path in enumerate(needed, 3)]
    steps += [f"exec setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups env -C '{ROOT}' \"$@\""]
    os.chown(folder, NOBODY, NOBODY)
    return ["unshare", "--mount", "sh", "-ec", "\n".join(steps), "sh"]


@pytest.fixture
def shell() -> Iterator[Shell]:
    """Yield a function that types a line, checks its exit status, and returns its output."""
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        before = as_nobody(Path(home)) if os.geteuid() == 0 else []

        def run(line: str, status: int = 0) -> str:
            # The scripts would first check the installation, which is not this user's.
            line = line.replace("scripts/localjuju", f"'{sys.executable}' -m localjuju.cli")
            line = line.replace("scripts/demo", f"'{sys.executable}' -m demo")
            environment = {"HOME": home, "PATH": "/usr/bin:/bin"}
            done = subprocess.run(
                [*before, "sh", "-c", line], cwd=ROOT, env=environment, capture_output=True, text=True
            )
            assert done.returncode == status, f"{line}\n{done.stdout}{done.stderr}"
            return done.stdout + done.stderr

        if problem := run(f"'{sys.executable}' -m localjuju.prerequisites || true"):
            capabilities.report_missing("user namespaces", problem)
        try:
            yield run
        finally:
            run("scripts/localjuju destroy")
        assert not Path(home, ".local/state/localjuju").exists()


def test_unit_keeps_its_own_files_and_the_demo_leaves_its_run_alone(shell: Shell):
    shell(f"scripts/localjuju bootstrap --die-with {os.getpid()} && scripts/localjuju deploy '{pulse_run.CHARM}' app")
    pulse_run.until(lambda: "idle" in shell("scripts/localjuju status"), 100, "the unit's first hooks")
    on_unit = "scripts/localjuju exec --unit app/0 --"
    files = [f"{folder}/of-the-unit" for folder in ("/etc", "/usr/local/bin", "/var/lib", "/root")]

    shell(f"{on_unit} touch {' '.join(files)}")
    refusal = shell("scripts/demo --keep", status=1)

    assert refusal.endswith("stop it with: scripts/localjuju destroy\n")
    assert shell(f"{on_unit} ls {' '.join(files)}").split() == sorted(files)
    assert not any(map(os.path.exists, files))
    assert "Read-only file system" in shell(f"{on_unit} touch '{ROOT}/of-the-unit'", status=1)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_commands_after_the_quick_demo_work_as_printed(shell: Shell):
    told = shell("scripts/demo --quick --keep")

    status, health, _, count, _ = map(shell, re.findall(r"^  (scripts/localjuju .*)", told, re.MULTILINE))

    assert "3 voters" in status
    assert "cluster healthy" in health
    assert int(re.search(r"\d+", count)[0]) >= int(re.search(r"(\d+) acknowledged", told)[1])
    assert "is not running" in shell("scripts/localjuju status", status=1)
