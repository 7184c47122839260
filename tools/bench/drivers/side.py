"""One side of the comparison: the processes that call a database through one driver, from one machine."""

from __future__ import annotations

import contextlib
import json
import select
import subprocess
import sys
import time
from collections import Counter
from typing import Final

from bench.cluster import ROOT, BenchError
from bench.drivers import worker, workloads
from bench.drivers.network import Machine
from bench.drivers.worker import Target
from bench.drivers.workloads import Workload

_ANSWER_SECONDS: Final = 120


class Side:
    """Runs workloads in worker processes, which are started on demand and killed by `stack`.

    `visits` is the total that the workers have added to the `visits` column, by database.
    """

    def __init__(self, stack: contextlib.ExitStack, target: Target, machine: Machine) -> None:
        self.target = target
        self.visits: Counter[str] = Counter()
        self._stack = stack
        self._machine = machine
        self._workers: dict[int, subprocess.Popen[bytes]] = {}

    def rate(self, work: Workload, seconds: float) -> float:
        """Return the operations per second. Raises BenchError."""
        callers = [self._worker(number) for number in range(work.processes)]
        if work.beside_writer:
            _send_workload(self._worker(work.processes), workloads.BACKGROUND_WRITER, seconds)
        start_time = time.perf_counter()
        for caller in callers:
            _send_workload(caller, work, seconds)
        count = sum(map(self._read_count, callers))
        elapsed_seconds = time.perf_counter() - start_time
        if work.beside_writer:
            self._read_count(self._worker(work.processes))
        self.visits[work.database] += count * workloads.VISITS.get(work.operation, 0)
        return count / elapsed_seconds

    def _worker(self, number: int) -> subprocess.Popen[bytes]:
        if number not in self._workers:
            command = [sys.executable, "-m", worker.__name__, json.dumps(self.target), str(number)]
            with self._machine.entered():
                process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, cwd=ROOT)
            self._workers[number] = self._stack.enter_context(process)
            self._stack.callback(process.kill)
        return self._workers[number]

    def _read_count(self, process: subprocess.Popen[bytes]) -> int:
        assert process.stdout is not None
        readable, _, _ = select.select([process.stdout], [], [], _ANSWER_SECONDS)
        if not readable:
            raise BenchError(f"a {self.target.driver} worker did not respond within {_ANSWER_SECONDS} s")
        if not (line := process.stdout.readline()):
            raise BenchError(f"a {self.target.driver} worker failed; see its error above")
        return int(line)


def _send_workload(process: subprocess.Popen[bytes], work: Workload, seconds: float) -> None:
    assert process.stdin is not None
    with contextlib.suppress(BrokenPipeError):  # The missing response will report this.
        process.stdin.write(json.dumps([work, seconds]).encode() + b"\n")
