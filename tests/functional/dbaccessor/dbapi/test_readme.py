"""The README's Python program runs as it stands."""

import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

from plugins import library_version, member_processes

ROOT = Path(__file__).parents[4]
NETWORK = f"127.86.{os.getpid() % 250}."


@library_version.returning
def test_three_members_count_their_visits(tmp_path):
    program = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[0]
    command = [*member_processes.SHELL, sys.executable, "-u", "-c", program.replace("127.0.0.", NETWORK)]
    options = {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": str(ROOT / "lib")}, "text": True}
    options |= dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)

    with contextlib.ExitStack() as stack:
        members = []
        for n in "123":
            member = subprocess.Popen([*command, NETWORK + n], **options)
            members.append(stack.enter_context(member))
            stack.callback(member.kill)

        assert max(member.stdout.readline() for member in members) == "3 visits\n"
        for member in members:
            print(file=member.stdin, flush=True)

        assert [(member.stderr.read(), member.wait()) for member in members] == [("", 0)] * 3
        assert member_processes.below(tmp_path) == []
