"""Sends SIGSTOP to a process with many threads, and waits until the signal has taken effect."""

from __future__ import annotations

import contextlib
import signal
import time
from pathlib import Path
from typing import Any, Protocol


class Process(Protocol):
    """The subset of subprocess.Popen that is needed here."""

    pid: int

    def send_signal(self, number: int, /) -> Any: ...


def freeze(process: Process, seconds: float = 10) -> None:
    """Send SIGSTOP and wait until every thread has stopped. Raises AssertionError at the deadline.

    The signal is delivered to one thread when it is next scheduled, and only then are the others stopped. On a busy
    machine, a node can write and acknowledge an entry in the meantime.
    """
    process.send_signal(signal.SIGSTOP)
    deadline = time.monotonic() + seconds
    while (states := _states(process.pid)) != {"T"}:
        assert time.monotonic() < deadline, f"process {process.pid} did not stop within {seconds:g} s: {states}"
        time.sleep(0.001)


def _states(pid: int) -> set[str]:
    """Return the states of the process's threads, as described in proc(5)."""
    states = set()
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # A thread may exit in the meantime.
            states.add((task / "stat").read_text().rsplit(")", 1)[1].split()[0])
    return states
