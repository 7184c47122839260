"""Decides what a member does when its last program exits, without knowing whether another program will follow."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

from dbaccessor.standalone.messages import ShutdownPolicy

# The kernel's PROC_PID_INIT_INO: the inode of the host's pid namespace.
_HOST_NAMESPACE: Final = 0xEFFFFFFC


def afterwards() -> ShutdownPolicy:
    """Return "stop", unless this process is a worker, whose parent runs the same executable and may replace it.

    Workers return "linger". The workers of a container's main program return "yield" instead, because the kernel kills
    the member when that program exits.
    """
    parent = os.getppid()
    with contextlib.suppress(OSError, ValueError, IndexError):
        if parent and (_is_fork() or Path("/proc/self/exe").samefile(f"/proc/{parent}/exe")):
            in_container = Path("/proc/self/ns/pid").stat().st_ino != _HOST_NAMESPACE
            return "yield" if in_container and 1 in (parent, int(_stat(parent)[1])) else "linger"
    return "stop"


def _is_fork() -> bool:
    """Return the kernel's PF_FORKNOEXEC flag. A worker that has dropped root may be unable to inspect its parent."""
    return bool(int(_stat("self")[6]) & 0x40)


def _stat(process: int | str) -> list[bytes]:
    """Return the fields of /proc/PID/stat that follow the name."""
    return Path(f"/proc/{process}/stat").read_bytes().rpartition(b")")[2].split()
