"""Wagtail, APScheduler, MLflow and LangGraph's saver work on three members, through three kills of the leader."""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

from clusters.served_members import LIBRARY, Served

PROGRAMS = ("wagtail", "apscheduler", "mlflow", "langgraph")


@contextlib.contextmanager
def running(name, members, folder):
    folder.mkdir()
    line = [
        sys.executable,
        Path(__file__).with_name("users.py"),
        name,
        json.dumps({**members.outside, "database": name}),
    ]
    environment = {**os.environ, "PYTHONPATH": LIBRARY}
    with (folder.parent / f"{name}.steps").open("w") as steps:
        process = subprocess.Popen(line, cwd=folder, env=environment, stdin=subprocess.PIPE, stdout=steps)
    with process:
        try:
            yield process
        finally:
            process.kill()


def test_no_program_notices_three_kills_of_the_leader(tmp_path):
    def counts():
        return {name: (tmp_path / f"{name}.steps").read_text().count("\n") for name in PROGRAMS}

    def wait_for_steps(seconds):
        before, deadline = counts(), time.monotonic() + seconds
        while waiting := [name for name, count in counts().items() if count < before[name] + 3]:
            assert [name for name, process in programs.items() if process.poll() is not None] == []
            assert time.monotonic() < deadline, waiting
            time.sleep(0.1)

    with Served(tmp_path, PROGRAMS) as members, contextlib.ExitStack() as stack:
        programs = {name: stack.enter_context(running(name, members, tmp_path / name)) for name in PROGRAMS}
        wait_for_steps(900)  # The migrations come first.

        for _ in range(3):
            members.kill(leader := members.leader())
            wait_for_steps(120)
            members.start(leader)

        for process in programs.values():
            process.stdin.close()
        assert {name: process.wait(120) for name, process in programs.items()} == dict.fromkeys(PROGRAMS, 0)
        print(f"steps: {counts()}")
