"""Decides how fresh a local read must be.

The result is a time on the `now` clock: the read must see every transaction that committed before it. Normally this is
the time at which the read starts. `read_barrier` and the `stale_seconds` argument allow an earlier time, so that
several reads can share one request to the leader.
"""

from __future__ import annotations

import contextlib
import contextvars
import math
from collections.abc import Iterator
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client import last_write
from dbaccessor.client.last_write import now as now


@dataclass
class _Barrier:
    """The state of one `read_barrier` block.

    A task that is created in the block inherits this object, and may outlive the block. So the end of the block sets
    `began_at` to infinity, which allows no earlier moment.
    """

    began_at: float


_barrier: contextvars.ContextVar[_Barrier | None] = contextvars.ContextVar("dbaccessor-read-barrier", default=None)


@contextlib.contextmanager
def read_barrier() -> Iterator[None]:
    """Let the local reads in this block share one request to the leader. Typically used around a web request.

    The reads see everything that was committed before the block began, and everything that this process has written.
    The block is not a snapshot: a later read may see newer data than an earlier one.
    """
    barrier = _Barrier(began_at=now())
    token = _barrier.set(barrier)
    try:
        yield
    finally:
        barrier.began_at = math.inf
        _barrier.reset(token)


def required_moment(stale_seconds: float) -> float:
    """Return the time up to which a read that starts now must see all commits.

    It is never earlier than this process's last write, so a program always reads its own writes.
    """
    moment = now() - stale_seconds
    barrier = _barrier.get()
    if barrier is not None:
        moment = min(moment, barrier.began_at)
    return max(moment, last_write.ended_at())


def check_staleness(seconds: object) -> None:
    """Raise Refused unless `seconds` is a valid value for the `stale_seconds` argument."""
    if not isinstance(seconds, int | float) or isinstance(seconds, bool) or not 0 <= seconds < math.inf:
        raise errors.Refused(f"invalid `stale_seconds` value {repr(seconds)[:60]}: expected a number of seconds, or 0")
