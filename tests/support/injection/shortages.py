"""Denies a running process more address space, files or threads while a block runs. The process may exit meanwhile."""

from __future__ import annotations

import contextlib
import os
import resource
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from plugins import capabilities
from system import memory_limit


def of_address_space(pid: int, spare_bytes: int = 0) -> contextlib.AbstractContextManager[None]:
    pages = 0
    with contextlib.suppress(OSError):
        pages = int(Path(f"/proc/{pid}/statm").read_text().split()[0])
    return _limited(pid, resource.RLIMIT_AS, max(0, pages * resource.getpagesize() + spare_bytes))


def of_files(pid: int, spare_files: int = 0) -> contextlib.AbstractContextManager[None]:
    open_files = set()
    with contextlib.suppress(OSError):
        open_files = set(map(int, os.listdir(f"/proc/{pid}/fd")))
    first_free = min(set(range(len(open_files) + 1)) - open_files)
    return _limited(pid, resource.RLIMIT_NOFILE, max(3, first_free + spare_files))


@contextlib.contextmanager
def of_threads(pid: int) -> Iterator[None]:
    """Use a cgroup, as systemd's TasksMax does, because RLIMIT_NPROC does not apply to root."""
    parent = require_pids_cgroup()
    group = Path(tempfile.mkdtemp(prefix="ha-controller-", dir=parent))
    try:
        (group / "pids.max").write_text("0")
        with contextlib.suppress(ProcessLookupError):
            memory_limit.enter(group, pid)
        yield
    finally:
        deadline = time.monotonic() + 60
        while (pids := (group / "cgroup.procs").read_text().split()) and time.monotonic() < deadline:
            with contextlib.suppress(ProcessLookupError):
                memory_limit.enter(memory_limit.own_cgroup("pids"), int(pids[0]))
        group.rmdir()


def require_pids_cgroup() -> Path:
    parent = memory_limit.parent_cgroup("pids")
    if parent is None or not os.access(parent, os.W_OK):
        capabilities.report_missing("cgroups", "no writable cgroup has the pids controller")
    return parent


@contextlib.contextmanager
def _limited(pid: int, kind: int, limit: int) -> Iterator[None]:
    original = None
    with contextlib.suppress(ProcessLookupError):
        original = resource.prlimit(pid, kind)
        resource.prlimit(pid, kind, (limit, original[1]))
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            if original is not None:
                resource.prlimit(pid, kind, original)
