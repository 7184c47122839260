"""The Linux calls that `os` and `signal` lack if Python was built for an old glibc, as conda's is.

Each raises OSError on failure. Child processes do not inherit the descriptors.
"""

from __future__ import annotations

import ctypes
import os
from typing import Final

# glibc has functions for these two only from 2.36 on. The numbers are the same on all of Ubuntu's architectures.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_PIDFD_OPEN: Final = 434
_MFD_CLOEXEC: Final = 1

_libc = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits."""
    return _syscall(_SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signal: int) -> None:
    """Send a signal to the process of this descriptor, and never to a later one with the same id."""
    _syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, signal, 0, 0)


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file that exists only in memory."""
    return _check(_libc.memfd_create(os.fsencode(name), _MFD_CLOEXEC))


def _syscall(*arguments: int) -> int:
    return _check(_libc.syscall(*map(ctypes.c_long, arguments)))


def _check(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
