"""Exits a daemon after an error that no caller can handle, so that it is restarted instead of hanging.

Without memory, a new thread can die before it reports its start, and `Thread.start` then waits forever. An event loop
can lose a callback in the same way, and with it whichever task was waiting.

`watch_loop` and `exit_within` do nothing until `enable` is called, so code that also runs in a user's program may call
them. `exit_now` always exits.
"""

from __future__ import annotations

import contextlib
import functools
import math
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NoReturn

from dbaccessor.support import log_stream

if TYPE_CHECKING:
    import asyncio

_REPEAT_SECONDS: Final = 60.0
_MAX_REMEMBERED_ERRORS: Final = 100
_MESSAGE_SECONDS: Final = 5
NO_MEMORY: Final = "this process is exiting because it ran out of memory"

# Receives unraisable exceptions, and the monotonic times by which the process must have exited.
_events: queue.SimpleQueue[Any] | None = None
_logged_at: dict[tuple[str, str], float] = {}


def enable() -> None:
    """Allow this module to exit the process. Call this only in a process of our own."""
    global _events
    if _events is None:
        _events = queue.SimpleQueue()
        threading.Thread(target=_watch, args=(_events, sys.unraisablehook), name="fatal-errors", daemon=True).start()
        os.register_at_fork(after_in_child=functools.partial(setattr, sys, "unraisablehook", sys.unraisablehook))
        # The hook must not be a Python function, because the dying thread has no memory for a frame.
        sys.unraisablehook = _events.put


def watch_loop(
    loop: asyncio.AbstractEventLoop, is_dispensable: Callable[[asyncio.Handle], bool] = lambda _: False
) -> None:
    """Exit if an essential callback runs out of memory, and log a repeated system error only once a minute."""
    if _events is not None:
        loop.set_exception_handler(functools.partial(_handle_loop_error, is_dispensable))


def exit_within(seconds: float) -> None:
    """Exit with status 1 if the process, which is about to stop, is still running after this time."""
    if _events is not None:
        _events.put(time.monotonic() + seconds)


def exit_now(reason: str) -> NoReturn:
    """Exit with status 1 and a message on stderr.

    The message is not logged, because a `connect` member forwards its log from the event loop, which may be stuck.
    """
    try:
        signal.alarm(_MESSAGE_SECONDS)  # stderr may be a file on a disk that hangs.
        sys.stderr.write(f"{reason}\n")
        log_stream.drain()
    finally:
        os._exit(1)


def _watch(events: queue.SimpleQueue[Any], original_hook: Any) -> NoReturn:
    deadline = math.inf
    try:
        while True:
            event = events.get(timeout=None if deadline == math.inf else max(0.0, deadline - time.monotonic()))
            if isinstance(event, float):
                deadline = min(deadline, event)
            elif _is_fatal(event):
                exit_now(NO_MEMORY)
            else:
                with contextlib.suppress(Exception):
                    original_hook(event)
            del event  # It may refer to an object that was being destroyed.
    except queue.Empty:
        exit_now("this process is exiting immediately because it did not stop in time")
    finally:
        os._exit(1)


def _is_fatal(unraisable: Any) -> bool:
    # From Python 3.13 on, the message includes the thread's repr, and is therefore missing if there is no memory.
    is_undescribed = unraisable.err_msg is None and unraisable.object is None
    is_from_thread = is_undescribed or "in thread started by" in (unraisable.err_msg or "")
    # Python 3.11 raises SystemError if it cannot allocate a thread's first frame.
    return is_from_thread and issubclass(unraisable.exc_type, MemoryError | SystemError)


def _handle_loop_error(
    is_dispensable: Callable[[asyncio.Handle], bool], loop: asyncio.AbstractEventLoop, context: dict[str, Any]
) -> None:
    error = context.get("exception")
    if isinstance(error, MemoryError) and "handle" in context and not is_dispensable(context["handle"]):
        exit_now(NO_MEMORY)
    if isinstance(error, OSError):
        # Without a free descriptor, asyncio reports each of a hundred attempts per second to accept a connection.
        key = context["message"], str(error)
        if time.monotonic() < _logged_at.get(key, -math.inf) + _REPEAT_SECONDS:
            return
        if len(_logged_at) >= _MAX_REMEMBERED_ERRORS:
            _logged_at.clear()
        _logged_at[key] = time.monotonic()
    loop.default_exception_handler(context)
