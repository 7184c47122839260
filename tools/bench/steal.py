"""Measures how much processor time other programs and machines take, with a busy loop on each processor.

A loop that reads a clock takes about a microsecond for each step. If a step takes far longer, something else had the
processor. If it was another program, the kernel has counted a context switch. If not, it was an interrupt, or the host
ran another machine on the core (steal). A read that needs this processor has to wait for the same time.

`python -m bench.steal PROCESSOR SECONDS` runs one loop.

The loops run for two seconds before the members start, and again after they exit. They report the gaps over 0.2 ms per
second, the share of time in gaps over 0.05 ms, and the share that other programs had.
"""

from __future__ import annotations

import contextlib
import gc
import itertools
import json
import os
import resource
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from bench.cluster import ROOT, BenchError

_LOST_NS = 50_000
_LONG_NS = 200_000
# How long the loops wait after the last one is ready. So no loop measures the start of another one.
_AHEAD_NS = 100_000_000


def gaps(moments: Iterable[tuple[int, int]], longer_than: int = _LOST_NS) -> list[tuple[int, bool]]:
    """Return all steps longer than `longer_than`, and for each whether the loop was switched away during it.

    A moment is a time in ns, and the number of context switches, which is read just after the time. If a switch happens
    between these two readings, the number already includes it, but only the next time shows the delay. So the number is
    compared with that of two moments ago.
    """
    found = []
    earlier = None
    for (before, counted), (after, switches) in itertools.pairwise(moments):
        if after - before > longer_than:
            found.append((after - before, switches != (counted if earlier is None else earlier)))
        earlier = counted
    return found


def summary(gaps_of_each: Sequence[Sequence[tuple[int, bool]]], seconds: float) -> dict[str, float]:
    """Return what one processor lost on average. `gaps_of_each` has the steps of each one, watched for `seconds`."""
    every = [gap for of_one in gaps_of_each for gap in of_one]
    stolen = [ns for ns, switched in every if not switched]
    watched = seconds * len(gaps_of_each)
    return {
        "long_per_s": round(sum(ns > _LONG_NS for ns in stolen) / watched, 2),
        "lost_percent": round(100 * sum(stolen) / (watched * 1e9), 3),
        "others_percent": round(100 * sum(ns for ns, switched in every if switched) / (watched * 1e9), 3),
    }


def measure(seconds: float) -> dict[str, float]:
    """Keep all processors that this process may use busy, and return what one loses on average.

    This takes `seconds`. Raises BenchError if a loop ends early.
    """
    with contextlib.ExitStack() as stack:
        loops = [stack.enter_context(_loop(processor, seconds)) for processor in sorted(os.sched_getaffinity(0))]
        for loop in loops:
            _said(loop)
        # On Linux, all processes share this clock.
        begin = time.perf_counter_ns() + _AHEAD_NS
        for loop in loops:
            assert loop.stdin is not None
            loop.stdin.write(f"{begin}\n")
            loop.stdin.flush()
        return summary([_said(loop) for loop in loops], seconds)


@contextlib.contextmanager
def _loop(processor: int, seconds: float) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        [sys.executable, "-m", "bench.steal", str(processor), str(seconds)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": f"{ROOT / 'tools'}:{ROOT / 'lib'}:{ROOT / 'src'}"},
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def _said(loop: subprocess.Popen[str]) -> Any:
    assert loop.stdout is not None
    line = loop.stdout.readline()
    if not line:
        raise BenchError("a busy loop ended early")
    return json.loads(line)


def _moments(begin: int, end: int) -> Iterator[tuple[int, int]]:
    """Read the clock as often as possible, from the first moment at or after `begin` to the first at or after `end`."""
    while (now := time.perf_counter_ns()) < begin:
        pass
    yield now, _switches()
    while now < end:
        now = time.perf_counter_ns()
        yield now, _switches()


def _switches() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_nivcsw


def _main(processor: int, seconds: float) -> None:
    os.sched_setaffinity(0, {processor})
    gc.disable()
    print(json.dumps("ready"), flush=True)
    begin = int(sys.stdin.readline())
    print(json.dumps(gaps(_moments(begin, begin + round(seconds * 1e9)))), flush=True)


if __name__ == "__main__":
    _main(int(sys.argv[1]), float(sys.argv[2]))
