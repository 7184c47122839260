"""Checks that the kernel provides asynchronous I/O (AIO), which libdqlite needs on every file system."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import sys
from pathlib import Path
from typing import Final

from dbaccessor import errors

# The io_setup system call number in a 64-bit process. The C library has no wrapper for it.
_IO_SETUP: Final = {"x86_64": 206, "aarch64": 0, "riscv64": 0, "loongarch64": 0, "ppc64le": 227, "s390x": 243}
_COUNTERS = Path("/proc/sys/fs")
_FORBIDDEN: Final = "a seccomp filter blocks it: allow io_setup, io_submit, io_getevents and io_destroy"
_CAUSES: Final = {
    errno.ENOSYS: "io_setup is not available, as under QEMU emulation: use an image for the machine's native"
    " architecture, a kernel with CONFIG_AIO, and no seccomp filter that hides the call",
    errno.EPERM: _FORBIDDEN,
    errno.EACCES: _FORBIDDEN,
    errno.EAGAIN: "other programs have exhausted it: increase the fs.aio-max-nr sysctl on the host",
}


def require() -> None:
    """Raise Refused, with the cause and the remedy, if no node can run in this process."""
    if reason := problem():
        raise errors.Refused(reason)


def problem() -> str | None:
    """Return why no node can run in this process, and the remedy.

    Returns None if AIO works or the architecture is unknown.
    """
    cause = _CAUSES.get(errno.EAGAIN if _is_exhausted() else _probe_kernel())
    return cause and f"the database requires kernel asynchronous I/O (AIO), but {cause}"


def _probe_kernel() -> int:
    """Call io_setup with zero events and return its errno, which is EINVAL if AIO works.

    This avoids creating a real context, which takes tens of milliseconds to destroy.
    """
    number = _IO_SETUP.get(os.uname().machine)
    if number is None or sys.maxsize < 1 << 32:
        return errno.EINVAL
    context = ctypes.c_ulong()
    ctypes.CDLL(None, use_errno=True).syscall(ctypes.c_long(number), ctypes.c_long(0), ctypes.byref(context))
    return ctypes.get_errno()


def _is_exhausted() -> bool:
    with contextlib.suppress(OSError, ValueError):
        return int((_COUNTERS / "aio-nr").read_bytes()) >= int((_COUNTERS / "aio-max-nr").read_bytes())
    return False
