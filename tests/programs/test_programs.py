"""Programs from PyPI work on three members: through three kills of the leader, and with transactions on the replica."""

import collections
import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from clusters.served_members import LIBRARY, Served

PROGRAMS = ("wagtail", "apscheduler", "mlflow", "langgraph", "dbos")
MIGRATION_SECONDS = 900


@contextlib.contextmanager
def running(name, client, folder):
    folder.mkdir()
    line = [sys.executable, Path(__file__).with_name("users.py"), name, json.dumps({**client, "database": name})]
    environment = {**os.environ, "PYTHONPATH": LIBRARY}
    with (folder.parent / f"{name}.steps").open("w") as steps:
        process = subprocess.Popen(line, cwd=folder, env=environment, stdin=subprocess.PIPE, stdout=steps)
    with process:
        try:
            yield process
        finally:
            process.kill()


def count_steps(programs, root):
    return {name: (root / f"{name}.steps").read_text().count("\n") for name in programs}


def wait_for_steps(programs, root, *, steps=3, seconds=120):
    before = count_steps(programs, root)
    deadline = time.monotonic() + seconds
    while waiting := [name for name, count in count_steps(programs, root).items() if count < before[name] + steps]:
        assert [name for name, process in programs.items() if process.poll() is not None] == []
        assert time.monotonic() < deadline, waiting
        time.sleep(0.1)


def finish(programs):
    for process in programs.values():
        process.stdin.close()
    assert {name: process.wait(120) for name, process in programs.items()} == dict.fromkeys(programs, 0)


def test_no_program_notices_three_kills_of_the_leader(tmp_path):
    with Served(tmp_path, PROGRAMS) as members, contextlib.ExitStack() as stack:
        programs = {name: stack.enter_context(running(name, members.outside, tmp_path / name)) for name in PROGRAMS}
        wait_for_steps(programs, tmp_path, seconds=MIGRATION_SECONDS)

        for _ in range(3):
            members.kill(leader := members.leader())
            wait_for_steps(programs, tmp_path)
            members.start(leader)

        finish(programs)
        print(f"steps: {count_steps(programs, tmp_path)}")


@pytest.mark.parametrize("name", ["dbos", "wagtail"])
def test_nine_of_ten_transactions_commit_from_the_replica(tmp_path, name):
    def count_moves():
        return collections.Counter((tmp_path / name / "moves.log").read_text().splitlines())

    with Served(tmp_path, [name], has_metrics=True) as members:
        follower = members.arguments((members.leader() + 1) % 3)
        with running(name, {"directory": follower["directory"]}, tmp_path / name) as process:
            wait_for_steps({name: process}, tmp_path, steps=1, seconds=MIGRATION_SECONDS)
            earlier_moves = count_moves()
            earlier_commits = members.commit_paths()
            wait_for_steps({name: process}, tmp_path, steps=12)
            finish({name: process})
        commits = members.commit_paths() - earlier_commits
    moves = count_moves() - earlier_moves

    # The path "leader" also counts each statement with autocommit. So the client's log tells the other transactions.
    transactions = commits["replica"] + moves.total()
    print(f"{name}: {commits['replica']} of {transactions} from the replica; {dict(commits)}; {dict(moves)}")
    assert commits["moved"] <= moves.total()
    assert commits["replica"] >= 0.9 * transactions > 0
