"""Measures the memory of a process, and limits it with a cgroup, as a container does."""

from __future__ import annotations

import contextlib
import re
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

_ROOT = Path("/sys/fs/cgroup")


def peak_mib(pid: int) -> int:
    """Return the peak resident size. A cgroup's own peak is not useful, because it includes the page cache."""
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


def reset_peak(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def own_cgroup(controller: str) -> Path:
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    return _ROOT / controller / own[controller].lstrip("/") if controller in own else _ROOT / own[""].lstrip("/")


def parent_cgroup(controller: str = "memory") -> Path | None:
    """Return the nearest cgroup of this process whose children can have a limit."""
    own = own_cgroup(controller)
    if (own / "tasks").exists():  # In cgroup v1, any group can have both processes and children.
        return own
    controls = (folder / "cgroup.subtree_control" for folder in (own, *own.parents))
    return next((file.parent for file in controls if file.exists() and controller in file.read_text()), None)


@contextlib.contextmanager
def cgroup(parent: Path, limit_mib: int) -> Iterator[Path]:
    """Yield a new cgroup without swap. Its processes must exit before the block does."""
    folder = Path(tempfile.mkdtemp(prefix="ha-controller-", dir=parent))
    try:
        is_v2 = (folder / "memory.max").exists()
        set_limit(folder, limit_mib)
        if (swap := folder / ("memory.swap.max" if is_v2 else "memory.swappiness")).exists():
            swap.write_text("0")
        yield folder
    finally:
        deadline = time.monotonic() + 60
        while (folder / "cgroup.procs").read_text() and time.monotonic() < deadline:
            time.sleep(0.1)
        folder.rmdir()


def set_limit(folder: Path, limit_mib: int) -> None:
    file = next(file for file in (folder / "memory.max", folder / "memory.limit_in_bytes") if file.exists())
    file.write_text(str(limit_mib << 20))


def enter(folder: Path, pid: int) -> None:
    (folder / "cgroup.procs").write_text(str(pid))


def count_kills(folder: Path) -> int:
    file = next(file for file in (folder / "memory.events", folder / "memory.oom_control") if file.exists())
    return int(re.search(r"oom_kill (\d+)", file.read_text())[1])
