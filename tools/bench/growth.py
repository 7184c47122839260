"""Measures how join, backup and restore scale with data size, and how long they stall small writes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench.cluster import ROOT, BenchError, Cluster
from bench.numbers import ratio
from bench.promises import LARGE_MB, SMALL_MB

_SIZES_MB = (10, SMALL_MB, LARGE_MB)
_WRITES_PER_S = 50
_JOIN_SECONDS = 300  # On two slow cores, a member needs more than two minutes for 1 GB.

Note = Callable[[str, float], None]


def measure(note: Note, folder: Path) -> None:
    """Measure each size on its own cluster."""
    for megabytes in _SIZES_MB:
        size_dir = folder / f"{megabytes}-MB"
        size_dir.mkdir()
        with Cluster(size_dir, tls=True, members=1) as cluster:
            cluster.ask(0, do="fill", megabytes=megabytes)
            _join(cluster, 1)
            seconds, pause_ms = _time_with_concurrent_writes(cluster, partial(_join, cluster, 2))
            _note(note, "join", megabytes, seconds, pause_ms, cluster)
            archive = size_dir / "backup.tar"
            seconds, pause_ms = _time_with_concurrent_writes(
                cluster, partial(cluster.ask, 2, do="backup", file=str(archive))
            )
            _note(note, "backup", megabytes, seconds, pause_ms, cluster)
        _restore(note, f"restore at {megabytes} MB", archive, cluster.state_dir(2))
        shutil.rmtree(size_dir)


def _join(cluster: Cluster, n: int) -> None:
    cluster.start(n)
    cluster.settle(n, _JOIN_SECONDS)


def _note(note: Note, name: str, megabytes: int, seconds: float, pause_ms: float, cluster: Cluster) -> None:
    note(f"{name} at {megabytes} MB, s", seconds)
    note(f"{name} at {megabytes} MB, memory in MB", cluster.peak_mb(2))
    note(f"{name}, longest pause of small writes, ms", pause_ms)
    cluster.forget_peak(2)


def _time_with_concurrent_writes(cluster: Cluster, work: Callable[[], object]) -> tuple[float, float]:
    """Run `work` while member 1 writes. Return its duration, and the longest pause between two rows."""
    start_time, pauses = time.monotonic(), []
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(work)
        while not future.done():
            pauses.append(cluster.ask(1, do="gap", seconds=0.5, per_s=_WRITES_PER_S)["gap_ms"])
        future.result()
    return round(time.monotonic() - start_time, 2), max(pauses)


def _restore(note: Note, name: str, archive: Path, state_dir: Path) -> None:
    command = [sys.executable, "-m", "controller.cli", "restore", str(archive), "--into", str(state_dir), "--put-aside"]
    start_time = time.monotonic()
    with (archive.parent / "restore.log").open("w+") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, "PYTHONPATH": str(ROOT / "lib")})
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            log.seek(0)
            raise BenchError(f"hactl restore failed: {log.read()[-2000:]}")
    note(f"{name}, s", round(time.monotonic() - start_time, 2))
    note(f"{name}, memory in MB", round(usage.ru_maxrss * 1024 / 1e6))


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    """Return the cost per MB for the large data set, relative to the one that is a tenth of its size."""
    results = {}
    for name in ("join", "backup", "restore"):
        for quantity, unit in (("time", "s"), ("memory", "memory in MB")):
            large, small = (
                [value / size for value in values.get(f"{name} at {size} MB, {unit}", ())]
                for size in (LARGE_MB, SMALL_MB)
            )
            if large and small:
                results[f"{name}, {quantity} for each MB, at {LARGE_MB} MB / at {SMALL_MB} MB"] = ratio(large, small)
    return results
