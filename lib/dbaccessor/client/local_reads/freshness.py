"""How fresh a local read must be: the copy must have all that was committed before one moment."""

from __future__ import annotations

import contextlib
import contextvars
import math
from collections.abc import Iterator

from dbaccessor import errors
from dbaccessor.client import last_write
from dbaccessor.client.last_write import now as now

# The start of the present block. A task that outlives the block inherits this list, and then finds it empty.
_block: contextvars.ContextVar[list[float] | None] = contextvars.ContextVar("dbaccessor-read-barrier", default=None)


@contextlib.contextmanager
def read_barrier() -> Iterator[None]:
    """Let the local reads in this block share one request to the leader. Put it around a web request.

    They see all that was committed before the block began, and what this process has written. They are no snapshot.
    """
    began = [now()]
    token = _block.set(began)
    try:
        yield
    finally:
        began.clear()
        _block.reset(token)


one_proof = read_barrier  # Its name in 0.4.0.


def moment(stale_seconds: float) -> float:
    """Return the moment for a read that begins now."""
    oldest = now() - stale_seconds
    began = _block.get()
    return max(min([oldest, *began]) if began else oldest, last_write.ended_at())


def check_staleness(seconds: object) -> None:
    if not isinstance(seconds, int | float) or isinstance(seconds, bool) or not 0 <= seconds < math.inf:
        raise errors.Refused(f"`stale_seconds` is {repr(seconds)[:60]}: give a number of seconds, or 0")
