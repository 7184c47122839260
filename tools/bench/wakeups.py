"""Measures what a message to a process on a sleeping processor costs, and keeps processors awake on request.

An undisturbed read is a chain of six short wake-ups of threads. An idle processor sleeps between two of them. If it is
virtual, its host must also schedule it again. This usually takes tens of microseconds, but sometimes hundreds for a
while. The 99th percentile of such a chain shows it first.

A physical processor wakes within a few microseconds, or within 0.1 ms from its deepest sleep. On some virtual machines,
the wait grows by 0.15 ms for 20 to 50 ms at a time. The measure is the round trip of one byte to another process, with
and without sleep. /dev/cpu_dma_latency keeps the processors awake.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench.numbers import summary

# While this file is open, a processor may take at most the written number of microseconds to wake up (Linux, "PM
# Quality of Service Interface"). The kernel ends this when the file is closed, even if the process was killed.
_DEVICE = Path("/dev/cpu_dma_latency")


@contextlib.contextmanager
def none_asleep() -> Iterator[None]:
    """Keep every processor of this machine awake. Raises OSError if that is not possible."""
    with _DEVICE.open("wb", buffering=0) as device:
        device.write(struct.pack("i", 0))
        yield


def echo(seconds: float) -> dict[str, Any]:
    """Send a byte to another process and wait for its return, repeatedly. Each round costs two wake-ups."""
    ours, theirs = socket.socketpair()
    with (
        ours,
        subprocess.Popen(
            [sys.executable, "-c", _OTHER_SIDE, str(theirs.fileno())], pass_fds=[theirs.fileno()]
        ) as other,
    ):
        theirs.close()
        ours.settimeout(10)
        try:
            _there_and_back(ours)
            taken = []
            began = time.perf_counter()
            while (start := time.perf_counter()) < began + seconds:
                _there_and_back(ours)
                taken.append(time.perf_counter() - start)
            return summary(taken, time.perf_counter() - began)
        finally:
            ours.close()
            other.wait(10)


# This process ends when the connection is closed.
_OTHER_SIDE = """
import socket, sys
with socket.socket(fileno=int(sys.argv[1])) as connection:
    while byte := connection.recv(1):
        connection.send(byte)
"""


def _there_and_back(connection: socket.socket) -> None:
    connection.send(b"x")
    if connection.recv(1) != b"x":
        raise EOFError("the other process ended")
