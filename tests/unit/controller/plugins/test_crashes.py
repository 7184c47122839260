"""Which crashes of a real process are blamed on a plugin."""

import subprocess
import sys

import pytest

from controller.plugins.crashes import Crashes
from controller.plugins.rollout import are_too_many

PLACES = {"<plugin bad>": "bad"}
PROGRAM = """
import asyncio, ctypes, os, pathlib, resource, sys, threading, types
from controller.plugins import isolation
from controller.plugins.crashes import Crashes
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
Crashes(pathlib.Path(sys.argv[1]), "a").watch(["<plugin bad>"])

def crash_beside():
    libc, thread = ctypes.CDLL(None), ctypes.c_ulong()
    libc.pthread_create(ctypes.byref(thread), None, libc.abort, None)
    libc.pthread_join(thread, None)

async def run():
    {}

isolation.run(isolation.Isolation("bad").run(types.SimpleNamespace(run=run)))
"""


@pytest.mark.parametrize(
    ("statement", "counts"),
    [
        ("ctypes.string_at(0)", True),
        ("await asyncio.to_thread(os.abort)", True),
        ("os._exit(1)", True),
        ("os.kill(os.getpid(), 9)", False),
        ("crash_beside()", False),
        ("os.wait() if os.fork() else os.abort(); os.kill(os.getpid(), 9)", False),
    ],
    ids=["segfault", "in a thread", "_exit", "killed", "a thread of the node", "a child"],
)
def test_only_a_crash_in_the_plugin_counts(tmp_path, statement, counts):
    died = subprocess.run([sys.executable, "-c", PROGRAM.format(statement), tmp_path], capture_output=True, check=False)

    Crashes(tmp_path, "a").examine(PLACES)
    again = Crashes(tmp_path, "a")
    again.examine(PLACES)

    assert (died.returncode != 0, died.stderr) == (True, b"")
    assert len(again.times.get("bad", ())) == counts
    assert Crashes(tmp_path, "another release").times == {}


@pytest.mark.parametrize(("times", "too_many"), [((1, 2), False), ((1, 2, 3), True), ((1, 3000, 4000), False)])
def test_three_crashes_within_an_hour_are_too_many(times, too_many):
    assert are_too_many(times) == too_many
