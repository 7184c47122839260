"""Lets the client cope with an exception that a signal handler raises in the middle of a call.

Python runs a handler when a function begins, after a call into C, and on each loop iteration. So its exception can
arrive almost anywhere, and have any class. docs/contribute/client-internals.md describes the client's rules.
"""

from __future__ import annotations

import functools
import signal
import threading
import weakref
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

# These packages have no signal handlers that raise. Skipping their frames keeps ordinary errors cheap.
_LIBRARIES: Final = ("dbaccessor.", "gevent.", "socket.", "ssl.")


def is_from_handler(error: BaseException) -> bool:
    """Return whether a signal handler has raised this exception, which the caller has just caught."""
    entry = error.__traceback__
    while entry is not None and entry.tb_next is not None:
        if _is_handler(entry.tb_next.tb_frame, entry.tb_frame):
            return True
        entry = entry.tb_next
    return False


def reraise_if_from_signal(error: BaseException) -> None:
    """Re-raise `error` if a signal handler raised it. Call this first in any `except` clause for a built-in class."""
    if is_from_handler(error):
        raise error


def _is_handler(frame: FrameType, caller: FrameType) -> bool:
    if f"{frame.f_globals.get('__name__')}.".startswith(_LIBRARIES):
        return False
    # Python passes the interrupted frame to a handler.
    for value in frame.f_locals.values():
        if value is caller or (type(value) is tuple and value and value[-1] is caller):
            return True
    # The handler may have deleted that argument.
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    return frame.f_code in [getattr(getattr(handler, "func", handler), "__code__", None) for handler in handlers]


class GuardedExit:
    """A decorator for `__exit__` that runs the cleanup passed to `guard` by `__enter__`, if `__exit__` raises.

    No `try` in the method can do this, because a signal handler may raise before its first line. But a `with` statement
    looks `__exit__` up just before it calls `__enter__`, and drops it when the statement ends. So each lookup yields a
    new object, and a weak reference to that object runs the cleanup.
    """

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, manager: object, _owner: type | None = None) -> Callable[..., Any]:
        if manager is None:
            return self._method
        bound = functools.partial(_exit, self._method, manager, {})
        _looked_up.exit = weakref.ref(bound)
        return bound


_looked_up = threading.local()


def guard(manager: object, cleanup: Callable[[], None]) -> None:
    """Run `cleanup` if the `with` statement that is entering `manager` ends before its `GuardedExit` has returned."""
    reference = vars(_looked_up).pop("exit", None)
    if reference is not None and (bound := reference()) is not None:
        _, owner, cleanups = bound.args
        if owner is manager:
            cleanups[weakref.ref(bound, lambda _: cleanup())] = cleanup


def _exit(
    method: Callable[..., Any], manager: object, cleanups: dict[object, Callable[[], None]], *exc_info: Any
) -> Any:
    try:
        result = method(manager, *exc_info)
    except BaseException:
        # The weak reference would do this too, but Python discards an exception that arrives in its callback.
        for cleanup in cleanups.values():
            cleanup()
        cleanups.clear()
        raise
    cleanups.clear()
    return result
