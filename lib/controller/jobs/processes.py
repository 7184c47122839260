"""The Linux calls with which a supervisor confines a job's processes, measures their memory, and kills all of them.

`controller.jobs.supervisor` explains which of these mechanisms covers which failure.
"""

from __future__ import annotations

import collections
import contextlib
import ctypes
import errno
import fcntl
import itertools
import os
import pwd
import signal
import socket
import struct
import time
import zlib
from pathlib import Path
from typing import Final, NamedTuple

_NOGROUP: Final = 65534
# Neither distributions nor systemd allocate these user ids, and they are also valid in a container.
_RUN_USERS: Final = range(60706, 61184)
_PR_SET_CHILD_SUBREAPER: Final = 36
_PR_SET_NO_NEW_PRIVS: Final = 38
_SIGEV_SIGNAL: Final = 0
_TIMER_ABSTIME: Final = 1
# `struct sigevent` has a value for the handler, the signal, and the kind of notification. Padding follows.
_SIGEVENT: Final = struct.Struct("Pii")
_SIGEVENT_BYTES: Final = 64
# `struct itimerspec` has the seconds and nanoseconds of the interval, and then those of the first expiry.
_ITIMERSPEC: Final = struct.Struct("llll")
# These are positions in /proc/PID/stat, counted from the first field after the program's name.
_STATE_FIELD: Final = 0
_PARENT_FIELD: Final = 1
_RESIDENT_PAGES_FIELD: Final = 21

_libc = ctypes.CDLL(None, use_errno=True)


class _Process(NamedTuple):
    pid: int
    name: bytes
    is_running: bool
    resident_pages: int


def boottime() -> float:
    """Return the time on the clock used for all deadlines. It is system-wide, and keeps running during suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def confine(job: str) -> None:
    """Drop root permanently, and adopt any descendant whose parent exits. Raises OSError."""
    if os.geteuid() == 0:
        user = _reserve_user(job)
        os.setgroups([])
        os.setgid(_NOGROUP)
        os.setuid(user)
    _enable_prctl(_PR_SET_NO_NEW_PRIVS)
    _enable_prctl(_PR_SET_CHILD_SUBREAPER)


def _reserve_user(job: str) -> int:
    """Return a user id that no account or other run has, so that runs cannot read each other's files or memory.

    A bound socket reserves the id until this process exits. A job gets the same id each time, if that id is free.
    """
    first = zlib.crc32(job.encode()) % len(_RUN_USERS)
    with socket.socket(socket.AF_UNIX) as reservation:
        for user in itertools.chain(_RUN_USERS[first:], _RUN_USERS[:first]):
            with contextlib.suppress(KeyError):
                pwd.getpwuid(user)
                continue
            try:
                reservation.bind(f"\0ha-controller-job-user-{user}")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                reservation.detach()
                return user
    raise OSError(f"all user ids from {_RUN_USERS[0]} to {_RUN_USERS[-1]} are in use: run fewer jobs concurrently")


class KillTimer:
    """A timer in the kernel that sends SIGKILL to this process. It works even if the process is stopped or frozen."""

    def __init__(self) -> None:
        # Before version 2.34, glibc had the functions for timers in a separate library.
        self._library = _libc if hasattr(_libc, "timer_create") else ctypes.CDLL("librt.so.1", use_errno=True)
        self._id = ctypes.c_void_p()
        event = _SIGEVENT.pack(0, signal.SIGKILL, _SIGEV_SIGNAL).ljust(_SIGEVENT_BYTES, b"\0")
        _check(self._library.timer_create(time.CLOCK_BOOTTIME, event, ctypes.byref(self._id)))

    def set(self, boottime: float) -> None:
        """Arm the timer for this time, replacing any earlier setting."""
        seconds = int(boottime)
        nanoseconds = int(boottime % 1 * 1e9)
        expiry = _ITIMERSPEC.pack(0, 0, seconds, nanoseconds)
        _check(self._library.timer_settime(self._id, _TIMER_ABSTIME, expiry, None))

    def cancel(self) -> None:
        self.set(0)


def kill_group_at_hangup(pipe: int) -> None:
    """Make the kernel send SIGKILL to this process's group as soon as the other end of the pipe is closed."""
    fcntl.fcntl(pipe, fcntl.F_SETOWN, -os.getpgrp())
    fcntl.fcntl(pipe, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(pipe, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
    # Nothing is ever written to the pipe, so this read succeeds only if the other end closed before the calls above.
    with contextlib.suppress(BlockingIOError):
        os.read(pipe, 1)
        os.killpg(0, signal.SIGKILL)


def reap_orphans(except_pid: int) -> None:
    """Reap adopted processes that have exited, so that zombies don't pile up during a long run."""
    while True:
        ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        if ended is None or ended.si_pid == except_pid:
            return
        os.waitpid(ended.si_pid, 0)


def kill_descendants() -> None:
    """Kill and reap this process's children until it has none. After `confine`, it inherits their children too."""
    with contextlib.suppress(ChildProcessError):  # `waitpid` raises this when no child is left.
        while True:
            reaped_pid, _ = os.waitpid(-1, os.WNOHANG)
            if reaped_pid == 0:
                for child in _children_by_parent()[os.getpid()]:
                    os.kill(child.pid, signal.SIGKILL)
                time.sleep(0.002)


def running_programs() -> list[str]:
    """Return the names of this process's descendants that have not exited."""
    return sorted({process.name.decode(errors="replace") for process in _descendants() if process.is_running})


def use_more_memory_than(limit_bytes: int) -> bool:
    """Return whether this process's descendants together use more than `limit_bytes`."""
    descendants = _descendants()
    # This sum is cheap, but too high if forked processes share pages. The exact sum is needed only above the limit.
    resident_bytes = sum(process.resident_pages for process in descendants) * os.sysconf("SC_PAGE_SIZE")
    if resident_bytes <= limit_bytes:
        return False
    if _exact_bytes(descendants) <= limit_bytes:
        return False
    # Confirm with a second measurement, because a new child appears to have its parent's memory until it calls `exec`.
    return _exact_bytes(descendants) > limit_bytes


def _exact_bytes(processes: list[_Process]) -> int:
    return sum(_proportional_bytes(process.pid) for process in processes)


def _proportional_bytes(pid: int) -> int:
    """Return a process's proportional set size, in which each shared page is divided among the processes using it."""
    with contextlib.suppress(OSError, IndexError):  # The process has exited.
        _, _, after_label = Path(f"/proc/{pid}/smaps_rollup").read_text().partition("Pss:")
        return int(after_label.split()[0]) * 1024
    return 0


def _descendants() -> list[_Process]:
    children_by_parent = _children_by_parent()
    descendants = []
    parents = [os.getpid()]
    while parents:
        for child in children_by_parent.pop(parents.pop(), []):
            descendants.append(child)
            parents.append(child.pid)
    return descendants


def _children_by_parent() -> dict[int, list[_Process]]:
    """Return all processes of the machine, grouped by the id of their parent."""
    children = collections.defaultdict(list)
    for name in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - Paths would triple the time.
        with contextlib.suppress(OSError, IndexError):  # The process has exited.
            # The program's name is in parentheses, and may itself contain spaces and parentheses.
            up_to_name, _, after_name = Path(f"/proc/{name}/stat").read_bytes().rpartition(b")")
            fields = after_name.split()
            process = _Process(
                pid=int(name),
                name=up_to_name.partition(b"(")[2],
                is_running=fields[_STATE_FIELD] not in b"ZX",
                resident_pages=int(fields[_RESIDENT_PAGES_FIELD]),
            )
            children[int(fields[_PARENT_FIELD])].append(process)
    return children


def _enable_prctl(option: int) -> None:
    unused = ctypes.c_ulong(0)
    _check(_libc.prctl(option, ctypes.c_ulong(1), unused, unused, unused))


def _check(result: int) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
