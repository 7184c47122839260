"""Raises an exception at one chosen point in a call, as a signal handler would.

A point is the start of a line or function, or the return from a C function. The standard library is included.
"""

import collections
import dis
import errno
import functools
import gc
import logging
import queue
import sys
from pathlib import Path
from typing import NamedTuple

from dbaccessor import dbapi

# `logging` discards exceptions on purpose.
_SPARED = str(Path(__file__).parents[2]), logging.__file__
_MAX_VISITS = 6  # Later iterations of a loop show nothing new.


class Anything(
    TimeoutError, ConnectionError, BlockingIOError, EOFError, KeyError, ValueError, RuntimeError, queue.Empty,
    dbapi.Unavailable,
):  # fmt: skip
    """Inherits from every exception class that the client might catch for its own purposes."""

    def __init__(self):
        super().__init__(errno.EAGAIN, "raised by a signal handler")


class Exit(BaseException):
    """Substitutes for KeyboardInterrupt, which would abort pytest."""


class Point(NamedTuple):
    file: str
    line: int
    offset: int
    event: str
    visit: int


class Interrupter:
    """Runs one call in this thread. `passed` records its points, and `raised` the exception if it reached `point`."""

    def __init__(self, point=None, kind=Exit):
        self.passed = []
        self.raised = None
        self._point = point
        self._kind = kind
        self._visits = collections.Counter()

    def run(self, call):
        """Return the call's result, or its exception."""
        before = sys.gettrace(), sys.getprofile()
        gc.disable()  # Python discards an exception that arrives in a finalizer.
        logging.disable()  # While it creates a record, `logging` also discards exceptions from `os.path`.
        try:
            sys.setprofile(self._profile)
            sys.settrace(self._trace)
            return call()
        except (Exception, Exit) as error:
            return error
        finally:
            sys.settrace(before[0])
            sys.setprofile(before[1])
            logging.disable(logging.NOTSET)
            gc.enable()

    def _trace(self, frame, event, _argument):
        if event in ("call", "line"):
            self._visit(frame, event)
        return self._trace

    def _profile(self, frame, event, function):
        # Only Python 3.14 has a point after a lock's `__enter__`. It then keeps the lock (docs/reference/tested.md).
        if event == "c_return" and (sys.version_info < (3, 14) or function.__name__ != "__enter__"):
            self._visit(frame, event)

    def _visit(self, frame, event):
        code = frame.f_code
        if self.raised or code.co_filename.startswith(_SPARED) or not _can_raise(code, frame.f_lasti, event):
            return
        place = code.co_filename, frame.f_lineno or 0, frame.f_lasti, event
        self._visits[place] += 1
        point = Point(*place, self._visits[place])
        if point.visit <= _MAX_VISITS:
            self.passed.append(point)
        if point == self._point:
            self.raised = self._kind()
            raise self.raised


@functools.cache
def _can_raise(code, offset, event):
    """Return False where Python never runs a signal handler, and where no `with` or `finally` would see an exception.

    These are a line without code, such as `try:`, and the second visit to a `with` line, just before its `__exit__`.
    """
    ahead = [each for each in dis.get_instructions(code) if each.offset >= offset][:6]
    names = [each.opname for each in ahead]
    if event == "call":
        return names[0] == "RESUME"
    if event == "c_return":
        return True
    first_three = [name for name in names if name != "SWAP"][:3]
    is_exit = first_three in (["LOAD_CONST"] * 3, ["LOAD_COMMON_CONSTANT"] * 3) and ahead[2].argrepr == "None"
    return not is_exit and names[0] not in ("NOP", "PUSH_EXC_INFO", "POP_EXCEPT")
