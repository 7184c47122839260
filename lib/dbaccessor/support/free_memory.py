"""Measures how much more memory this process can use before the kernel kills a process."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple


class _Hierarchy(NamedTuple):
    """The names that one version of cgroups uses. `prefix` marks the statistics that include all descendants."""

    mount: str
    limit: str
    usage: str
    prefix: str


# The keys are the controller fields of /proc/self/cgroup, for versions 2 and 1.
_HIERARCHIES: Final = {
    "": _Hierarchy("sys/fs/cgroup", "memory.max", "memory.current", ""),
    "memory": _Hierarchy("sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
}


def measure(root: Path = Path("/")) -> int | None:
    """Return the bytes that the machine and each enclosing cgroup can spare, or None if unknown."""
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
    memberships = (root / "proc/self/cgroup").read_text(errors="surrogateescape")
    for controllers, own_path in re.findall(r"^\d+:(.*?):(.*)$", memberships, re.MULTILINE):
        if (hierarchy := _HIERARCHIES.get(controllers)) is None:
            continue
        own = PurePosixPath(own_path.removeprefix("/"))
        for directory in (root / hierarchy.mount / path for path in (own, *own.parents)):
            # A cgroup without a limit has no such file, or the word "max" or a huge number in it.
            with contextlib.suppress(OSError, ValueError, KeyError):
                limit_bytes = int((directory / hierarchy.limit).read_text())
                statistics = _read_numbers(directory / "memory.stat")
                cached_bytes = sum(statistics[hierarchy.prefix + name] for name in ("active_file", "inactive_file"))
                yield max(0, limit_bytes - int((directory / hierarchy.usage).read_text()) + cached_bytes)


def _read_numbers(path: Path) -> dict[str, int]:
    return {name: int(number) for name, number, *_ in map(str.split, path.read_text().splitlines())}
