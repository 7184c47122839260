"""Lists the transactions of this process, so that the proxy's thread can end one that blocks other writers.

Their connections go directly to the local node, not through the proxy. If the program blocks its event loop during a
transaction, other controllers may wait for the write lock. Only another thread can then end the transaction.
"""

from __future__ import annotations

import contextlib
import os
import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from dbaccessor.dqlite.workarounds import draining

# Any thread may copy this set without a lock, because Python copies a set in one step.
writers: set[LocalWriter] = set()


@dataclass(eq=False)
class LocalWriter:
    """One transaction. `descriptor` returns its socket, and is None unless it holds the local node's write lock."""

    heard: float = field(default_factory=time.monotonic)
    descriptor: Callable[[], int] | None = None

    @property
    def silent_seconds(self) -> float:
        return time.monotonic() - self.heard

    def beat(self) -> float:
        """Record that the event loop is running. Return the seconds since the last call: it may have been blocked."""
        seconds, self.heard = self.silent_seconds, time.monotonic()
        return seconds

    def end(self) -> None:
        """End the transaction's connection. Call this on the proxy's event loop, not on that of the transaction."""
        with contextlib.suppress(OSError):
            if self.descriptor is not None:
                draining.leave_socket(socket.socket(fileno=os.dup(self.descriptor())))


@contextlib.contextmanager
def writing() -> Iterator[LocalWriter]:
    """List one transaction in `writers` while the block runs."""
    writer = LocalWriter()
    writers.add(writer)
    try:
        yield writer
    finally:
        writers.discard(writer)
