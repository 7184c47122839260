"""Detects whether this process has inherited an open replica connection through a fork.

A child process does not inherit its parent's POSIX locks. But SQLite keeps one record of the locks for each file, and
the child does inherit that. All its connections to the file, even new ones, would then rely on locks that it does not
hold. So idle connections are closed before a fork, and the child closes those of open transactions. If a connection was
in the middle of a statement, the child never reads locally. After a fork that bypassed Python's hooks, the child also
closes the idle connections, before it opens its first one.
"""

from __future__ import annotations

import contextlib
import os
import weakref
from collections.abc import Iterator
from typing import Protocol

from dbaccessor.support import fork_hooks


class Connection(Protocol):
    """The interface that fork handling and pools require of a replica connection."""

    is_open: bool

    @property
    def is_between_statements(self) -> bool:
        """Whether it is certain that no thread is using the connection at this moment."""

    def close(self) -> None: ...


class Pool(Protocol):
    """The interface that fork handling requires of a `ConnectionPool`."""

    def close_idle(self) -> None: ...

    def idle_connections(self) -> list[Connection]:
        """Return the idle connections without locking the pool, whose lock a forked child may never get."""


class ForkWatch:
    """Tracks all pools and connections in this process, and checks them at each fork."""

    def __init__(self) -> None:
        self.has_inherited_connection = False
        self.pools: weakref.WeakSet[Pool] = weakref.WeakSet()
        self.connections: weakref.WeakSet[Connection] = weakref.WeakSet()
        # This list has one item for each connection that is being opened. Unlike `+= 1`, `append` needs no lock.
        self._being_opened: list[None] = []
        os.register_at_fork(before=self._close_idle_connections)
        fork_hooks.HOOKS.register(self._check_inheritance)

    @contextlib.contextmanager
    def opening_connection(self) -> Iterator[None]:
        """Count a connection as open during this block, which must create it and add it to `connections`."""
        self._being_opened.append(None)
        try:
            yield
        finally:
            self._being_opened.pop()

    def _close_idle_connections(self) -> None:
        for pool in list(self.pools):
            pool.close_idle()

    def _check_inheritance(self) -> None:
        inherited = [connection for connection in self.connections if connection.is_open]
        idle = [connection for pool in self.pools for connection in pool.idle_connections()]
        is_unused = all(connection in idle or connection.is_between_statements for connection in inherited)
        if self._being_opened or not is_unused:
            self.has_inherited_connection = True
        else:
            for connection in inherited:
                connection.close()  # The parent keeps its locks, and these connections write no file.
        self.pools.clear()  # They belong to the parent, and one of its threads may have held a pool's lock.


WATCH = ForkWatch()
