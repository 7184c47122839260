"""A timer that kills this process after a given amount of CPU time, without running any Python code.

The kernel counts the CPU time of all threads, and none while the process is stopped. On expiry, the C library calls
`_exit` on its own thread. A fatal signal would not work, because a container's first process ignores it. Unlike
`setitimer` timers, these do not survive an `exec`.
"""

from __future__ import annotations

import ctypes
import faulthandler
import os
import signal
import time
from ctypes import byref, c_int, c_long, c_void_p
from typing import Final

_SIGEV_SIGNAL: Final = 0
_SIGEV_THREAD: Final = 2
_STDERR: Final = 2
STACKS_SIGNAL: Final = signal.SIGRTMAX - 1
# The CPU time between the stack dump, the message and the exit. The exit does not wait for a blocked stderr.
_STEP_SECONDS: Final = 0.25


class _Event(ctypes.Structure):
    """Linux's `struct sigevent`."""

    _fields_ = (
        ("argument", c_void_p),
        ("signal", c_int),
        ("how", c_int),
        ("function", c_void_p),
        ("rest", c_int * 12),
    )


class CpuTimer:
    """A timer that counts CPU time.

    On expiry, writes the stacks of all threads and `message` to stderr, and exits with status 1.

    Keep a reference to this object for the life of the process. The constructor raises OSError.
    """

    def __init__(self, message: str) -> None:
        self._libc = ctypes.PyDLL("librt.so.1", use_errno=True)
        self._format = ctypes.create_string_buffer(message.replace("%", "%%").encode())
        events = (
            _Event(signal=STACKS_SIGNAL, how=_SIGEV_SIGNAL),
            self._make_call_event("warnx", ctypes.addressof(self._format)),
            self._make_call_event("_exit", 1),
        )
        self._timers = [self._create(event) for event in events]
        faulthandler.register(STACKS_SIGNAL, _STDERR)

    def start(self, cpu_seconds: float) -> None:
        """Set the timer to expire after this much more CPU time, replacing any earlier setting."""
        for step, timer in enumerate(self._timers):
            self._set(timer, cpu_seconds + step * _STEP_SECONDS)

    def cancel(self) -> None:
        for timer in self._timers:
            self._set(timer, 0)

    def _make_call_event(self, function: str, argument: int) -> _Event:
        return _Event(argument=argument, how=_SIGEV_THREAD, function=ctypes.cast(self._libc[function], c_void_p))

    def _create(self, event: _Event) -> c_void_p:
        timer = c_void_p()
        if self._libc.timer_create(time.CLOCK_PROCESS_CPUTIME_ID, byref(event), byref(timer)):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return timer

    def _set(self, timer: c_void_p, seconds: float) -> None:
        spec = (c_long * 4)(0, 0, int(seconds), int(seconds % 1 * 1e9))  # A `struct itimerspec` without an interval.
        self._libc.timer_settime(timer, 0, spec, None)
