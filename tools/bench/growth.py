"""Measures how join, backup and restore grow with the data, and how long small writes pause meanwhile."""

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
    """Measure each size on a cluster of its own."""
    for megabytes in _SIZES_MB:
        place = folder / f"{megabytes}-MB"
        place.mkdir()
        with Cluster(place, tls=True, members=1) as cluster:
            cluster.ask(0, do="fill", megabytes=megabytes)
            _join(cluster, 1)
            seconds, pause_ms = _beside_writes(cluster, partial(_join, cluster, 2))
            _note(note, "join", megabytes, seconds, pause_ms, cluster)
            archive = place / "backup.tar"
            seconds, pause_ms = _beside_writes(cluster, partial(cluster.ask, 2, do="backup", file=str(archive)))
            _note(note, "backup", megabytes, seconds, pause_ms, cluster)
        _restore(note, f"restore at {megabytes} MB", archive, cluster.state_dir(2))
        shutil.rmtree(place)


def _join(cluster: Cluster, n: int) -> None:
    cluster.start(n)
    cluster.settle(n, _JOIN_SECONDS)


def _note(note: Note, name: str, megabytes: int, seconds: float, pause_ms: float, cluster: Cluster) -> None:
    note(f"{name} at {megabytes} MB, s", seconds)
    note(f"{name} at {megabytes} MB, memory in MB", cluster.peak_mb(2))
    note(f"{name}, longest pause of small writes, ms", pause_ms)
    cluster.forget_peak(2)


def _beside_writes(cluster: Cluster, work: Callable[[], object]) -> tuple[float, float]:
    """Do the work while member 1 writes. Return how long the work takes, and the longest pause between two rows."""
    began, pauses = time.monotonic(), []
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        while not working.done():
            pauses.append(cluster.ask(1, do="gap", seconds=0.5, per_s=_WRITES_PER_S)["gap_ms"])
        working.result()
    return round(time.monotonic() - began, 2), max(pauses)


def _restore(note: Note, name: str, archive: Path, state_dir: Path) -> None:
    command = [sys.executable, "-m", "controller.cli", "restore", str(archive), "--into", str(state_dir), "--put-aside"]
    began = time.monotonic()
    with (archive.parent / "restore.log").open("w+") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, "PYTHONPATH": str(ROOT / "lib")})
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            log.seek(0)
            raise BenchError(f"hactl restore failed: {log.read()[-2000:]}")
    note(f"{name}, s", round(time.monotonic() - began, 2))
    note(f"{name}, memory in MB", round(used.ru_maxrss * 1024 / 1e6))


def ratios(values: Mapping[str, Sequence[float]]) -> dict[str, dict[str, float]]:
    """Return what a MB costs with much data, as a multiple of what it costs with a tenth of that."""
    found = {}
    for name in ("join", "backup", "restore"):
        for what, unit in (("time", "s"), ("memory", "memory in MB")):
            large, small = (
                [value / size for value in values.get(f"{name} at {size} MB, {unit}", ())]
                for size in (LARGE_MB, SMALL_MB)
            )
            if large and small:
                found[f"{name}, {what} for each MB, at {LARGE_MB} MB / at {SMALL_MB} MB"] = ratio(large, small)
    return found
