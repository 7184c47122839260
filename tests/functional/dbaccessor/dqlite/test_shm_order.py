"""wal_guard is called for every connection of the process, and must not disturb the unrelated ones."""

from __future__ import annotations

import os
import subprocess
import sys

_FORKED = """
import multiprocessing, sqlite3
from dbaccessor.dqlite import native

assert native.load().proven

def child():
    with sqlite3.connect(":memory:") as own:
        assert own.execute("SELECT 1").fetchone() == (1,)

forking = multiprocessing.get_context("fork")
processes = [forking.Process(target=child) for _ in range(5)]
for process in processes:
    process.start()
for process in processes:
    process.join(20)
print([process.exitcode for process in processes])
"""


def _run(program: str) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    return subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, env=environment)


def test_a_forked_process_opens_connections_of_its_own():
    done = _run(_FORKED)

    assert done.stdout.strip() == "[0, 0, 0, 0, 0]", done.stderr
