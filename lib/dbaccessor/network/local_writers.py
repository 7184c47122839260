"""Tracks this process's transactions, so that the proxy's thread can abort one that blocks other writers.

Their connections go directly to the local node, not through the proxy. If the program blocks its event loop during a
transaction, other controllers may be left waiting for the write lock, and only another thread can abort the
transaction. That thread also waits for these transactions before a planned leadership transfer
(`dbaccessor.member.proxy.drain`).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from dbaccessor.dqlite.protocol.unanswered import Activity
from dbaccessor.support import transports

# Any thread may copy this set without a lock, because Python copies a set atomically.
writers: set[LocalWriter] = set()
_other_work: set[LocalWriter] = set()
# The raft names of this process's nodes on which new transactions must wait.
draining_nodes: set[str] = set()
_POLL_SECONDS = 0.01


@dataclass(eq=False)
class LocalWriter:
    """One transaction. `descriptor` returns its socket, and is None unless it holds the local node's write lock."""

    heard: float = field(default_factory=time.monotonic)
    descriptor: Callable[[], int] | None = None
    member: str = ""  # The raft name of the member whose program began it.
    activity: Activity = Activity.IDLE
    is_held: bool = False

    async def open(self, member: str, deadline: float, *, read_only: bool) -> None:
        """Record that BEGIN succeeded. If the member is draining, wait for `resume`, but not beyond the deadline."""
        self.member = member
        # In this order, either the drain sees the transaction, or the transaction sees the drain.
        self.activity = Activity.READING if read_only else Activity.WRITING
        self.is_held = member in draining_nodes
        clock = asyncio.get_running_loop().time
        while self.is_held and member in draining_nodes and clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)
        self.is_held = False

    def resume(self) -> None:
        self.is_held = False

    @property
    def silent_seconds(self) -> float:
        return time.monotonic() - self.heard

    def beat(self) -> float:
        """Record that the event loop is running. Return the seconds since the last call: it may have been blocked."""
        seconds, self.heard = self.silent_seconds, time.monotonic()
        return seconds

    def end(self) -> None:
        """Close the transaction's connection. Call this on the proxy's event loop, not on the transaction's."""
        with contextlib.suppress(OSError):
            if self.descriptor is not None:
                transports.shut_down(self.descriptor())


@contextlib.contextmanager
def writing() -> Iterator[LocalWriter]:
    """Register one transaction in `writers` while the block runs."""
    writer = LocalWriter()
    writers.add(writer)
    try:
        yield writer
    finally:
        writers.discard(writer)


@contextlib.contextmanager
def delaying_stop(member: str) -> Iterator[None]:
    """Make a planned stop of this member wait for the block, as it would for a read-only transaction."""
    work = LocalWriter(member=member, activity=Activity.READING)
    _other_work.add(work)
    try:
        yield
    finally:
        _other_work.discard(work)


def of_member(name: str) -> set[LocalWriter]:
    """Return this member's open transactions and `delaying_stop` blocks. Any thread may call this."""
    return {writer for writer in writers.copy() | _other_work.copy() if name and writer.member == name}
