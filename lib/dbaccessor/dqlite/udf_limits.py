"""Limits the size of arguments and results of Python SQL functions, because the engine cannot track Python's memory."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.workarounds import size_limits

# The limit on a member that serves related applications. A call of this size holds the GIL for a few milliseconds.
MAX_CONFINED_BYTES: Final = 4 << 20
# Every thread of the node may run a call of this size at the same time.
MAX_SMALL_BYTES: Final = 64 << 10
_WAIT_SECONDS = 10.0
_NO_LOCK: Final = contextlib.nullcontext()


class CallLimits:
    """Limits calls to Python SQL functions. Until `is_confined` is set, only the node's value length limit applies."""

    def __init__(self) -> None:
        self.is_confined = False
        self._large_call = threading.Lock()

    def admit(self, argument_bytes: int, *, expands: bool = False) -> contextlib.AbstractContextManager[None]:
        """Return the context in which a call runs. Large calls run one at a time. Raises Refused.

        A call that `expands` can build a large result from small arguments.
        """
        if not self.is_confined or (argument_bytes <= MAX_SMALL_BYTES and not expands):
            return _NO_LOCK
        self.require(argument_bytes)
        return self._run_exclusively()

    def require(self, size_bytes: int) -> None:
        """Raise Refused if a function may not handle a value of this size."""
        if self.is_confined and size_bytes > MAX_CONFINED_BYTES:
            raise errors.Refused(
                f"it would process {size_bytes} bytes, but the controllers limit this function to"
                f" {MAX_CONFINED_BYTES >> 20} MiB: shorten the value with substr(), or compute the result in your"
                " program"
            )
        if size_bytes > size_limits.for_value(0):
            raise errors.from_failure(errors.TOO_BIG, "string or blob too big", changes=False)

    @contextlib.contextmanager
    def _run_exclusively(self) -> Iterator[None]:
        if not self._large_call.acquire(timeout=_WAIT_SECONDS):
            raise errors.Refused(
                f"timed out after {_WAIT_SECONDS:g} s waiting for other statements' calls with large values: try again"
                " later"
            )
        try:
            yield
        finally:
            self._large_call.release()


LIMITS: Final = CallLimits()
