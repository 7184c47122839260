"""Times each of the `workloads` on three members, and directly before or afterwards on PostgreSQL."""

from __future__ import annotations

import contextlib
import json
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from bench.cluster import ROOT, BenchError
from bench.drivers import servers, worker, workloads
from bench.drivers.worker import OURS, THEIRS, Target
from bench.drivers.workloads import WORKLOADS, Workload
from bench.numbers import paired_ratio

DRIVERS = (OURS, THEIRS)


def name(work: str, driver: str) -> str:
    return f"{work}, {driver}, per s"


def ratio_name(work: str) -> str:
    return f"{work}, {OURS} / {THEIRS}"


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    return {
        ratio_name(work): paired_ratio(ours, theirs)
        for work in WORKLOADS
        if (ours := values.get(name(work, OURS))) and (theirs := values.get(name(work, THEIRS)))
    }


def markdown(values: Mapping[str, Sequence[float]]) -> Iterator[str]:
    """Yield the lines of the table in docs/contribute/benchmark.md."""
    yield f"| work | {OURS}, per s | {THEIRS}, per s | multiple of {THEIRS} | lowest and highest round |"
    yield "|---|---|---|---|---|"
    compared = ratios(values)
    for work in WORKLOADS:
        if found := compared.get(ratio_name(work)):
            rates = " | ".join(f"{statistics.median(values[name(work, driver)]):,.0f}" for driver in DRIVERS)
            yield f"| {work} | {rates} | {found['median']:.2f} | {found['min']:.2f} to {found['max']:.2f} |"


def measure(note: Callable[[str, float], None], folder: Path, rounds: int, seconds: float) -> dict[str, str]:
    """Pass each result to `note`. Return what was left out, with the reason. Raises BenchError."""
    with servers.running(folder, workloads.DATABASES) as running, contextlib.ExitStack() as stack:
        sides = [_Side(stack, Target(OURS, str(running.follower)))]
        if running.url is not None:
            sides.append(_Side(stack, Target(THEIRS, running.url)))
        for _ in range(rounds):
            for label, work in WORKLOADS.items():
                for side in sides:
                    side.rate(work, seconds / 4)  # This connects, and warms up.
                    note(name(label, side.target.driver), round(side.rate(work, seconds), 1))
            sides.reverse()
        for side in sides:
            side.check_commits()
    return running.skipped


class _Side:
    """One driver's filled databases and worker processes."""

    def __init__(self, stack: contextlib.ExitStack, target: Target) -> None:
        self.target = target
        self._counts: Counter[str] = Counter()
        for database in workloads.DATABASES:
            with target.connect(database) as db:
                workloads.fill(db, database)
        self._workers = [self._start_worker(stack, number) for number in range(workloads.PROCESSES)]

    def rate(self, work: Workload, seconds: float) -> float:
        """Return the operations a second."""
        callers = self._workers if work.is_parallel else self._workers[:1]
        if work.beside_writer:
            _order(self._workers[-1], workloads.BACKGROUND_WRITER, seconds)
        began = time.perf_counter()
        for caller in callers:
            _order(caller, work, seconds)
        count = sum(map(self._read_count, callers))
        taken_seconds = time.perf_counter() - began
        if work.beside_writer:
            self._read_count(self._workers[-1])
        self._counts[work.database] += count
        return count / taken_seconds

    def check_commits(self) -> None:
        for database in workloads.TABLES:
            with self.target.connect(database) as db:
                found = workloads.count_commits(db)
            if found != self._counts[database]:
                raise BenchError(f"{self.target.driver} has {found} of {self._counts[database]} commits in {database}")

    def _start_worker(self, stack: contextlib.ExitStack, number: int) -> subprocess.Popen[bytes]:
        line = [sys.executable, "-m", worker.__name__, *self.target, str(number)]
        process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, cwd=ROOT)
        stack.callback(stack.enter_context(process).kill)
        return process

    def _read_count(self, process: subprocess.Popen[bytes]) -> int:
        assert process.stdout is not None
        if not (line := process.stdout.readline()):
            raise BenchError(f"a worker of {self.target.driver} has failed; its error is printed above")
        return int(line)


def _order(process: subprocess.Popen[bytes], work: Workload, seconds: float) -> None:
    assert process.stdin is not None
    with contextlib.suppress(BrokenPipeError):  # The missing answer reports this.
        process.stdin.write(json.dumps([work, seconds]).encode() + b"\n")
