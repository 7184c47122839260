"""Decides what a member does when its last program exits. The program cannot know whether another one will follow."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

from dbaccessor.standalone.messages import Afterwards

# The kernel's PROC_PID_INIT_INO: the inode of the pid namespace outside of all containers.
_HOST_NAMESPACE: Final = 0xEFFFFFFC


def afterwards() -> Afterwards:
    """Return "stop", unless this process is a worker: one whose parent runs the same executable, and may replace it.

    When a container's main program exits, the kernel kills the member. So that program's workers return "yield".
    """
    parent = os.getppid()
    with contextlib.suppress(OSError, ValueError, IndexError):
        if parent and (_is_fork() or Path("/proc/self/exe").samefile(f"/proc/{parent}/exe")):
            in_container = Path("/proc/self/ns/pid").stat().st_ino != _HOST_NAMESPACE
            return "yield" if in_container and 1 in (parent, int(_stat(parent)[1])) else "linger"
    return "stop"


def _is_fork() -> bool:
    """Return the kernel's flag PF_FORKNOEXEC. A worker that has given up root may not look at its parent."""
    return bool(int(_stat("self")[6]) & 0x40)


def _stat(process: int | str) -> list[bytes]:
    """Return the fields of /proc/PID/stat that follow the name."""
    return Path(f"/proc/{process}/stat").read_bytes().rpartition(b")")[2].split()
