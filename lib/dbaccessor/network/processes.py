"""Identifies a local process, and uses /proc to determine whether it is running, stopped, frozen or dead."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

_PROC = Path("/proc")
_CGROUPS = Path("/sys/fs/cgroup")
# Running, sleeping, and waiting for a disk. A frozen process shows one of the last two.
_LIVE_STATES: Final = (b"R", b"S", b"D")


class Process(msgspec.Struct, frozen=True, rename="kebab"):
    """A pid, qualified by its pid namespace and its start time, because pids are reused."""

    pid: int
    namespace: int
    start_ticks: int


def current() -> Process | None:
    """Return the calling process, or None if there is no /proc."""
    try:
        return _read("self")[0]
    except (OSError, ValueError, IndexError):
        return None


def is_running(process: Process) -> bool:
    """Return whether the process is able to run. Returns False if it is not visible, as in another container."""
    try:
        actual, state = _read(str(process.pid))
        return actual == process and state in _LIVE_STATES and not _is_frozen(process.pid)
    except (OSError, ValueError, IndexError):
        return False


def _read(name: str) -> tuple[Process, bytes]:
    """Return the process /proc/`name` and its state."""
    front, _, rest = (_PROC / name / "stat").read_bytes().rpartition(b")")
    fields = rest.split()
    return Process(int(front.split()[0]), (_PROC / "self/ns/pid").stat().st_ino, int(fields[19])), fields[0]


def _is_frozen(pid: int) -> bool:
    # The caller is running, so any cgroup that it shares with the process is not frozen.
    return any(map(_is_frozen_cgroup, _cgroups_of(str(pid)) - _cgroups_of("self")))


def _is_frozen_cgroup(line: str) -> bool:
    """Return whether the cgroup in this line of /proc/PID/cgroup is frozen. A root cgroup cannot be."""
    _, controllers, path = line.split(":", 2)
    group = path.lstrip("/")
    if group and controllers == "freezer":
        return (_CGROUPS / "freezer" / group / "freezer.state").read_text().strip() != "THAWED"
    if group and not controllers:  # Version 2.
        root = _CGROUPS / "unified" if (_CGROUPS / "unified").is_dir() else _CGROUPS
        return "frozen 1" in (root / group / "cgroup.events").read_text()
    return False


def _cgroups_of(name: str) -> set[str]:
    return set((_PROC / name / "cgroup").read_text().splitlines())
