"""The README's Python program runs exactly as written."""

import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from plugins import library_version, member_processes

ROOT = Path(__file__).parents[4]
SLOW_START = ("dbaccessor.connect has been waiting", "dbaccessor.connect is no longer waiting")
NETWORK = f"127.86.{os.getpid() % 250}."


def start(n, folder, shell=member_processes.SHELL):
    program = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[0]
    command = [*shell, sys.executable, "-u", "-c", program.replace("127.0.0.", NETWORK)]
    options = {"cwd": folder, "env": {**os.environ, "PYTHONPATH": str(ROOT / "lib")}, "text": True}
    options |= dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return subprocess.Popen([*command, NETWORK + n], **options)


def test_three_members_count_their_visits(tmp_path):
    warning = "".join(f"{line}\n" for line in library_version.WARNINGS)

    with contextlib.ExitStack() as stack:
        members = []
        for n in "123":
            member = start(n, tmp_path)
            members.append(stack.enter_context(member))
            stack.callback(member.kill)

        assert max(member.stdout.readline() for member in members) == "3 visits\n"
        status = subprocess.run(
            [sys.executable, "-m", "dbaccessor", "status", tmp_path / f"data-{NETWORK}1"],
            capture_output=True,
            text=True,
        )
        assert status.stdout
        for member in members:
            print(file=member.stdin, flush=True)

        for member in members:
            said = "".join(line for line in member.stderr if not line.startswith(SLOW_START))
            assert (said, member.wait()) == (warning, 0)
        assert member_processes.below(tmp_path) == []


@pytest.mark.long
@pytest.mark.parametrize("n", ["1", "2"])
def test_one_member_alone_says_that_the_others_must_start(tmp_path, n):
    with start(n, tmp_path, shell=()) as member:
        try:
            told = next((line for line in member.stderr if "must also be started" in line), "")
        finally:
            member.kill()
            member.wait()
            member_processes.kill(tmp_path)

    assert all(NETWORK + other in told for other in "123" if other != n)
