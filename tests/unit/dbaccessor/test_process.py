"""How a process that runs a node is tuned for its other threads, and how it exits."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import gc, sys
from dbaccessor import process
process.prepare()
gc.collect()
print(sys.getswitchinterval() <= 0.001, len(gc.get_objects()) < gc.get_freeze_count())
"""


def test_prepare_shortens_the_switch_interval_and_freezes_imports():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60)
    assert done.stdout == "True True\n", done.stderr


STUCK = """
import asyncio, threading
from dbaccessor import process
async def main():
    with process.ends_on_error():
        asyncio.get_running_loop().run_in_executor(None, threading.Event().wait)
        raise RuntimeError("the node has ended")
asyncio.run(main())
"""


def test_error_exits_the_process_even_if_a_thread_never_returns():
    done = subprocess.run([sys.executable, "-c", STUCK], capture_output=True, text=True, timeout=60)
    assert done.returncode == 1
    assert "RuntimeError: the node has ended" in done.stderr
