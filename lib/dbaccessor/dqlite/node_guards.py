"""What a member needs of libdqlite beyond its public API: limits for clients, and a view of their reads.

The engine has functions for that (`engine_guards`). With a distribution's library, `unpatched` does it from outside.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple, Protocol


class Read(NamedTuple):
    """A query or read-only transaction that has lasted for `polls` calls of `long_reads`, on a log of `frames`."""

    token: int
    polls: int
    frames: int


class Watch(Protocol):
    async def run(self) -> None:
        """Run until cancelled."""


class NodeGuards(Protocol):
    """The guards of all nodes in this process."""

    @property
    def openings(self) -> int:
        """How many SQLite connections the nodes have opened."""

    @property
    def loop_clock(self) -> int | None:
        """The CPU clock of the loop that has opened the last one."""

    def attach(self, handle: Any) -> None:
        """Guard a node that has not started yet."""

    def snapshot_pacer(self, handle: Any) -> Callable[[int, int], None] | None:
        """Return a function that sets the snapshot threshold and the trailing count, or None if that is impossible.

        Call this before the node starts. Any thread may call the function until the node is destroyed.
        """

    def apply_limits(self) -> None:
        """Make the present values of `size_limits` hold for the clients."""

    def longest_log_frames(self) -> int | None:
        """Return the length of the longest write-ahead log, or None if that is unknown."""

    def count_commits(self) -> dict[str, int]:
        """Return how many transactions have ended with COMMIT here, by where they ran. Empty if that is unknown."""

    def long_reads(self, min_frames: int) -> list[Read]:
        """Return the reads that have lasted since the previous call, on the databases with so long a log."""

    def end_read(self, token: int) -> None:
        """End a read of `long_reads`, unless it is over. Each later read on its connection gets READER_ENDED."""

    def watches(self, ask_node: Callable[[], Awaitable[object]]) -> Sequence[Watch]:
        """Return what must run beside the node. `ask_node` sends it any question, and returns soon."""
