"""tests/support/system/preloaded.py: its processes behave like those of `python -m`."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from dbaccessor.support import linux
from system import preloaded

PROGRAM = """
import json, os, signal, sys

if __name__ == "__main__":
    if sys.argv[1] == "exec":
        os.execv(sys.executable, [sys.executable, "-m", "told", *sys.argv[2:]])
    told = {"argv": sys.argv, "path": sys.path, "new": os.environ.get("NEW"), "stdin": sys.stdin.read()}
    print(json.dumps(told), flush=True)
    print("an error", file=sys.stderr)
    if sys.argv[1] == "wait":
        signal.pause()
    sys.exit(int(sys.argv[1]))
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    (tmp_path / "told.py").write_text(PROGRAM)
    return {**os.environ, "PYTHONPATH": str(tmp_path)}


def test_fork_matches_a_new_interpreter(environment: dict[str, str]):
    words = ["3", "ä b"]
    preloaded.Run("told", words, environment).end(20)  # The next one is forked from a server that is already running.

    done = preloaded.Run("told", words, {**environment, "NEW": "1"}, "typed").end(20)

    command = [sys.executable, "-m", "told", *words]
    same = subprocess.run(command, env={**environment, "NEW": "1"}, input="typed", capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (same.returncode, same.stderr) == (3, "an error\n")
    assert json.loads(done.stdout) == json.loads(same.stdout)


def test_signal_gives_a_negative_exit_status(environment: dict[str, str]):
    process = preloaded.converse("told", ["wait"], environment)
    assert process.stdin is not None
    assert process.stdout is not None
    with process.stdout:
        process.stdin.close()
        assert process.stdout.readline()
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(0.01)
    assert process.poll() is None

    process.send_signal(signal.SIGTERM)

    assert process.wait(20) == process.poll() == -signal.SIGTERM
    process.kill()  # This must not signal a process that has reused the pid.


def test_exit_status_and_output_survive_execv(environment: dict[str, str]):
    done = preloaded.Run("told", ["exec", "4"], environment, "typed").end(20)

    assert (done.returncode, json.loads(done.stdout)["stdin"]) == (4, "typed")


@pytest.mark.parametrize("words", [["wait"], ["exec", "wait"]])
def test_fork_dies_with_its_starter(environment: dict[str, str], words: list[str]):
    starts = f"""
import sys, time
sys.path[0] = {str(Path(preloaded.__file__).parents[1])!r}
from system import preloaded
process = preloaded.converse("told", {words!r}, {environment!r})
process.stdin.close()
process.stdout.readline()
print(process.pid, flush=True)
time.sleep(60)
"""
    with subprocess.Popen([sys.executable, "-c", starts], stdout=subprocess.PIPE, text=True) as starter:
        assert starter.stdout is not None
        there = linux.pidfd_open(int(starter.stdout.readline()))
        starter.kill()
    try:
        assert preloaded.ends(there, 20)
    finally:
        os.close(there)
