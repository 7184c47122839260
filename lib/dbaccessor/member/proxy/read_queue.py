"""Limits how many reads of applications run at once. The others wait in the proxy.

Each running statement keeps one of the node's 64 threads. If slow queries kept them all, no database would answer, and
every lease would expire. Writers never wait here, because libdqlite runs only one for each database.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from dbaccessor.dqlite.protocol import wire
from dbaccessor.member.proxy.confinement import Forbidden

MAX_PER_DATABASE = 16
MAX_IN_ALL = 32
_MAX_HELD_BYTES = 2 * wire.MAX_BODY_BYTES


@dataclass(eq=False)
class Reader:
    """One connection. `send` gives bytes to the node."""

    database: str
    send: Callable[[memoryview], None]


@dataclass(eq=False)
class ReadQueue:
    """The running and the waiting reads of all applications. Use it on the proxy's loop."""

    _running: set[Reader] = field(default_factory=set)
    # What each waiting connection has sent, oldest first.
    _waiting: dict[Reader, bytearray] = field(default_factory=dict)

    def feed(self, reader: Reader, data: memoryview, *, is_read: bool) -> memoryview:
        """Return `data` if the node may have it now. Otherwise keep it for `reader.send`. Raises Forbidden."""
        if reader not in self._waiting:
            if not is_read or reader in self._running:
                return data
            if self._has_room(reader):
                self._running.add(reader)
                return data
        held = self._waiting.setdefault(reader, bytearray())
        held += data
        if len(held) > _MAX_HELD_BYTES:
            raise Forbidden(f"its waiting requests have more than {_MAX_HELD_BYTES} bytes")
        return data[:0]

    def finish(self, reader: Reader) -> None:
        """Let the next read run. Call this when the node has answered all requests of `reader`."""
        if reader not in self._running:
            return
        self._running.remove(reader)
        # The application with the fewest running reads goes first, so that it does not wait behind another's backlog.
        counts = {database: self._count(database) for database in {each.database for each in self._waiting}}
        following = min(self._waiting, key=lambda each: counts[each.database], default=None)
        if following is not None and self._has_room(following):
            self._running.add(following)
            following.send(memoryview(self._waiting.pop(following)))

    def remove(self, reader: Reader) -> None:
        """Forget a connection that has ended. Its waiting read never runs."""
        self._waiting.pop(reader, None)
        self.finish(reader)

    def _has_room(self, reader: Reader) -> bool:
        return len(self._running) < MAX_IN_ALL and self._count(reader.database) < MAX_PER_DATABASE

    def _count(self, database: str) -> int:
        return sum(reader.database == database for reader in self._running)
