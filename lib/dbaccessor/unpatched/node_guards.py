"""Implements `NodeGuards` for a distribution's libdqlite, using the other modules in this package."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from dbaccessor import errors
from dbaccessor.dqlite.node_guards import Read, Watch
from dbaccessor.dqlite.workarounds import interrupts
from dbaccessor.unpatched import abandoned_statements, snapshot_settings, wal_guard
from dbaccessor.unpatched.blocked_loop import BlockedLoopWatch
from dbaccessor.unpatched.client_connections import CONNECTIONS
from dbaccessor.unpatched.wal_length import WalIndexes


class UnpatchedGuards:
    """The `NodeGuards` of an unpatched library. `ffi` and `c` are the cffi objects for the library at `path`.

    Create only one per process. Raises LibraryTooOld if the hooks cannot reach the library's SQLite.
    """

    def __init__(self, path: str, ffi: Any, c: Any) -> None:
        if problem := wal_guard.install(path):
            raise errors.LibraryTooOld(f"the data loss guards cannot attach to SQLite because {problem}")
        interrupts.on_abandon.append(abandoned_statements.interrupt)
        self._ffi = ffi
        self._c = c
        self._indexes = WalIndexes()

    @property
    def openings(self) -> int:
        return CONNECTIONS.openings

    @property
    def loop_clock(self) -> int | None:
        return CONNECTIONS.loop_clock

    def attach(self, handle: Any) -> None:
        """Do nothing, because the hooks reach every connection of the process."""

    def snapshot_pacer(self, handle: Any) -> Callable[[int, int], None] | None:
        return snapshot_settings.find_setter(self._ffi, self._c, handle)

    def apply_limits(self) -> None:
        CONNECTIONS.raise_limits()

    def longest_log_frames(self) -> int | None:
        return self._indexes.frames()

    def count_commits(self) -> dict[str, int]:
        return {}

    def long_reads(self, min_frames: int) -> list[Read]:
        return CONNECTIONS.long_reads(min_frames)

    def end_read(self, token: int) -> None:
        CONNECTIONS.end_read(token)

    def watches(self, ask_node: Callable[[], Awaitable[object]]) -> Sequence[Watch]:
        return (BlockedLoopWatch(ask_node),)
