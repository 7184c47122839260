"""What a supervisor needs of Linux to end a job's processes for certain: `controller.jobs.supervisor` says how."""

from __future__ import annotations

import collections
import contextlib
import ctypes
import fcntl
import os
import signal
import struct
import time
from pathlib import Path
from typing import Final

_NOBODY: Final = 65534
_PR_SET_CHILD_SUBREAPER: Final = 36
_PR_SET_NO_NEW_PRIVS: Final = 38
_SIGEV_SIGNAL: Final = 0
_TIMER_ABSTIME: Final = 1
_SIGEVENT_BYTES: Final = 64

_libc = ctypes.CDLL(None, use_errno=True)


def boottime() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def confine() -> None:
    """Give up root for good, and become the parent of every descendant whose own parent ends. Raises OSError."""
    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(_NOBODY)
        os.setuid(_NOBODY)
    for option in (_PR_SET_NO_NEW_PRIVS, _PR_SET_CHILD_SUBREAPER):
        _check(_libc.prctl(option, *map(ctypes.c_ulong, (1, 0, 0, 0))))


class KillTimer:
    """A timer of the kernel that sends this process SIGKILL. It also ends a process that is stopped or frozen."""

    def __init__(self) -> None:
        self._library = _libc if hasattr(_libc, "timer_create") else ctypes.CDLL("librt.so.1", use_errno=True)
        self._id = ctypes.c_void_p()
        event = struct.pack("Pii", 0, signal.SIGKILL, _SIGEV_SIGNAL).ljust(_SIGEVENT_BYTES, b"\0")
        _check(self._library.timer_create(time.CLOCK_BOOTTIME, event, ctypes.byref(self._id)))

    def set(self, boottime: float) -> None:
        """Replace the time. 0 switches the timer off."""
        times = struct.pack("llll", 0, 0, int(boottime), int(boottime % 1 * 1e9))
        _check(self._library.timer_settime(self._id, _TIMER_ABSTIME, times, None))


def kill_group_at_hangup(pipe: int) -> None:
    """Let the kernel send SIGKILL to this process's group as soon as the other end of the pipe is closed."""
    fcntl.fcntl(pipe, fcntl.F_SETOWN, -os.getpgrp())
    fcntl.fcntl(pipe, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(pipe, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
    with contextlib.suppress(BlockingIOError):
        os.read(pipe, 1)
        os.killpg(0, signal.SIGKILL)  # It was closed already.


def reap_orphans(but: int) -> None:
    while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and ended.si_pid != but:
        os.waitpid(ended.si_pid, 0)


def kill_descendants() -> None:
    """Return when this process has no child any more. The children of a killed child become its own."""
    with contextlib.suppress(ChildProcessError):
        while True:
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                for child, _ in _children()[os.getpid()]:
                    os.kill(child, signal.SIGKILL)
                time.sleep(0.002)


def use_more_memory_than(limit_bytes: int) -> bool:
    """Return whether this process's descendants together use more than `limit_bytes`."""
    children = _children()
    found = [(os.getpid(), 0)]
    for parent, _ in found:  # It grows.
        found += children.pop(parent, ())
    if sum(pages for _, pages in found[1:]) * os.sysconf("SC_PAGE_SIZE") <= limit_bytes:
        return False
    # Forks share pages, and the exact count is slow. Count twice: before its exec, a child has its parent's memory.
    return all(sum(_share_bytes(pid) for pid, _ in found[1:]) > limit_bytes for _ in range(2))


def _share_bytes(pid: int) -> int:
    """Return the resident memory of a process, with its share of each page that others have too."""
    with contextlib.suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/smaps_rollup").read_text().partition("Pss:")[2].split()[0]) << 10
    return 0


def _children() -> dict[int, list[tuple[int, int]]]:
    """Return each process with its resident pages, by its parent."""
    found = collections.defaultdict(list)
    for name in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - Paths would triple the time.
        with contextlib.suppress(OSError, IndexError):  # The process has ended.
            fields = Path(f"/proc/{name}/stat").read_bytes().rpartition(b")")[2].split()
            found[int(fields[1])].append((int(name), int(fields[21])))
    return found


def _check(result: int) -> None:
    if result != 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
