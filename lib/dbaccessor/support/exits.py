"""Decides when and how a daemon exits, so that it is restarted instead of hanging.

| when | status | who notices |
|---|---|---|
| It has stopped or failed, but a thread would delay an ordinary exit | the caller's | the caller of `exit_now` |
| It is still running 40 s after it was told to stop, or 15 s after it failed | 1 | this module's thread |
| A thread or an event loop's callback is lost for lack of memory | 1 | this module's hooks |
| Its event loop uses CPU time without making progress | 1 | the kernel, after `limit_cpu_time` |
| libdqlite's loop does the same | 1 | `member/watchdog.py`, which calls `abort` |

Each of these is final, so a process that recovers earlier keeps running. Its last messages then get five seconds,
because stderr may be stalled. After that, SIGALRM ends it. `optional_tasks` restarts a task instead.

Without memory, a new thread can die before it reports its start, and `Thread.start` then waits forever. An event loop
can lose a callback in the same way, and with it whichever task was waiting.

Only `exit_now`, `abort` and `restart` work without `enable` or `enable_crash_limits`, so code that also runs in a
user's program may call the other functions.
"""

from __future__ import annotations

import contextlib
import faulthandler
import functools
import logging
import math
import os
import queue
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NoReturn

from dbaccessor.support import log_stream

if TYPE_CHECKING:
    import asyncio

NO_MEMORY: Final = "this process is exiting because it ran out of memory"
_STUCK_EVENT_LOOP: Final = (
    b"the watchdog is killing this member because it is using CPU time while its event loop is blocked; the stacks"
    b" above show the blocking call\n"
)
_STOP_SECONDS = 40.0
# An orderly stop may depend on the very part that has failed. Cutting it short loses nothing.
_FAILURE_SECONDS = 15.0
_MESSAGE_SECONDS: Final = 5
_REPEAT_SECONDS: Final = 60.0
_MAX_REMEMBERED_ERRORS: Final = 100
_CRASH_SIGNALS: Final = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV)

# Receives unraisable exceptions, and the monotonic times by which the process must have exited.
_events: queue.SimpleQueue[Any] | None = None
_logged_at: dict[tuple[str, str], float] = {}
_can_limit_cpu_time = False


def enable() -> None:
    """Allow this module to exit the process. Call this only in a process of our own."""
    global _events
    if _events is None:
        _events = queue.SimpleQueue()
        threading.Thread(target=_watch, args=(_events, sys.unraisablehook), name="exits", daemon=True).start()
        os.register_at_fork(after_in_child=functools.partial(setattr, sys, "unraisablehook", sys.unraisablehook))
        # The hook must not be a Python function, because the dying thread has no memory for a frame.
        sys.unraisablehook = _events.put
        # Python 3.15 imports modules for its first traceback, which fails if that reports a lack of descriptors.
        traceback.format_exception(OSError())


def enable_crash_limits(limit_report: Callable[[int, bytes], None]) -> None:
    """Enable `limit_cpu_time`, and give `faulthandler`'s reports a deadline. Call this after enabling `faulthandler`.

    `limit_report` is the engine's `dbaccessor_limit_crash_report`. It is in C because a stuck call may hold the GIL.
    """
    global _can_limit_cpu_time
    for number in _CRASH_SIGNALS:
        limit_report(number, b"")
    faulthandler.register(signal.SIGPROF, 2)
    limit_report(signal.SIGPROF, _STUCK_EVENT_LOOP)
    _can_limit_cpu_time = True


def can_limit_cpu_time() -> bool:
    return _can_limit_cpu_time


def limit_cpu_time(seconds: float) -> None:
    """Dump all stacks and exit once the process has used this much more CPU time. Each call replaces the last limit.

    The kernel counts the time of all threads, and none while the process is stopped. 0 removes the limit.
    """
    if _can_limit_cpu_time:
        signal.setitimer(signal.ITIMER_PROF, seconds)


def watch_loop(
    loop: asyncio.AbstractEventLoop, is_dispensable: Callable[[asyncio.Handle], bool] = lambda _: False
) -> None:
    """Exit if an essential callback runs out of memory, and log a repeated system error only once a minute."""
    if _events is not None:
        loop.set_exception_handler(functools.partial(_handle_loop_error, is_dispensable))


def begin_stop(*, has_failed: bool = False) -> None:
    """Start the deadline for a process that has been told to stop, or that has failed."""
    if _events is not None:
        _events.put(time.monotonic() + (_FAILURE_SECONDS if has_failed else _STOP_SECONDS))


def exit_now(status: int) -> NoReturn:
    """Flush the log and exit. An ordinary exit would wait for every thread, and one may be stuck in libdqlite."""
    try:
        signal.alarm(_MESSAGE_SECONDS)
        logging.shutdown()
    finally:
        os._exit(status)


def abort(reason: str) -> NoReturn:
    """Exit with status 1 and a message on stderr.

    This avoids `logging`, because a handler may be stuck, and a `connect` member forwards its log from the event loop.
    """
    try:
        signal.alarm(_MESSAGE_SECONDS)
        sys.stderr.write(f"{reason}\n")
        log_stream.drain()
    finally:
        os._exit(1)


def restart(command: list[str]) -> NoReturn:
    """Replace this process with `command`, without waiting for its tasks and threads."""
    limit_cpu_time(0)  # The timer would survive, but its handler would not.
    log_stream.drain()
    os.execv(command[0], command)


def _watch(events: queue.SimpleQueue[Any], original_hook: Any) -> NoReturn:
    deadline = math.inf
    try:
        while True:
            event = events.get(timeout=None if deadline == math.inf else max(0.0, deadline - time.monotonic()))
            if isinstance(event, float):
                deadline = min(deadline, event)
            elif _is_fatal(event):
                abort(NO_MEMORY)
            else:
                with contextlib.suppress(Exception):
                    original_hook(event)
            del event  # It may refer to an object that was being destroyed.
    except queue.Empty:
        abort("this process is exiting immediately because it did not stop in time")
    finally:
        os._exit(1)


def _is_fatal(unraisable: Any) -> bool:
    # From Python 3.13 on, the message includes the thread's repr, and is therefore missing if there is no memory.
    is_undescribed = unraisable.err_msg is None and unraisable.object is None
    is_from_thread = is_undescribed or "in thread started by" in (unraisable.err_msg or "")
    return is_from_thread and issubclass(unraisable.exc_type, MemoryError)


def _handle_loop_error(
    is_dispensable: Callable[[asyncio.Handle], bool], loop: asyncio.AbstractEventLoop, context: dict[str, Any]
) -> None:
    error = context.get("exception")
    if isinstance(error, MemoryError) and "handle" in context and not is_dispensable(context["handle"]):
        abort(NO_MEMORY)
    if isinstance(error, OSError):
        # Without a free descriptor, asyncio reports each of a hundred attempts per second to accept a connection.
        key = context["message"], str(error)
        if time.monotonic() < _logged_at.get(key, -math.inf) + _REPEAT_SECONDS:
            return
        if len(_logged_at) >= _MAX_REMEMBERED_ERRORS:
            _logged_at.clear()
        _logged_at[key] = time.monotonic()
    loop.default_exception_handler(context)
