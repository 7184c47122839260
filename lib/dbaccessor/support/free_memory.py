"""Measures how much more memory this process can use before the kernel kills a process."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

_UNIFIED_HIERARCHY: Final = "0::/"


def measure(root: Path = Path("/")) -> int | None:
    """Return the bytes that the machine and each enclosing cgroup (version 2) can spare, or None if unknown."""
    amounts: list[int] = []
    with contextlib.suppress(OSError, KeyError, ValueError):
        amounts.append(_read_numbers(root / "proc/meminfo")["MemAvailable:"] * 1024 + _measure_zfs_cache(root))
    with contextlib.suppress(OSError):
        amounts += _measure_cgroups(root)
    return min(amounts, default=None)


def _measure_zfs_cache(root: Path) -> int:
    """Return how much ZFS's cache would give back. Unlike the page cache, MemAvailable does not include it."""
    try:
        lines = (root / "proc/spl/kstat/zfs/arcstats").read_text().splitlines()[2:]
    except OSError:
        return 0
    statistics = {name: int(number) for name, _, number in map(str.split, lines)}
    return max(0, statistics["size"] - statistics["c_min"])


def _measure_cgroups(root: Path) -> Iterator[int]:
    for line in (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines():
        if not line.startswith(_UNIFIED_HIERARCHY):
            continue
        own = PurePosixPath(line.removeprefix(_UNIFIED_HIERARCHY))
        for directory in (root / "sys/fs/cgroup" / path for path in (own, *own.parents)):
            # A cgroup without a limit has no such file, or the word "max" in it.
            with contextlib.suppress(OSError, ValueError, KeyError):
                limit_bytes = int((directory / "memory.max").read_text())
                statistics = _read_numbers(directory / "memory.stat")
                reclaimable_bytes = statistics["active_file"] + statistics["inactive_file"]
                yield max(0, limit_bytes - int((directory / "memory.current").read_text()) + reclaimable_bytes)


def _read_numbers(path: Path) -> dict[str, int]:
    return {name: int(number) for name, number, *_ in map(str.split, path.read_text().splitlines())}
