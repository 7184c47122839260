"""The interface for what libdqlite's public API lacks: limiting clients and inspecting their reads.

The engine provides functions for this (`engine_guards`). For a distribution's library, `unpatched` emulates them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple, Protocol


class Read(NamedTuple):
    """A long-running query or read-only transaction.

    `polls` is the number of `long_reads` calls that it has survived, and `frames` is the write-ahead log's length.
    """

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
        """The CPU clock of the node loop that opened the most recent connection."""

    def attach(self, handle: Any) -> None:
        """Guard a node that has not started yet."""

    def snapshot_pacer(self, handle: Any) -> Callable[[int, int], None] | None:
        """Return a function that sets the snapshot threshold and the trailing count, or None if that is impossible.

        Call this before the node starts. Any thread may call the function until the node is destroyed.
        """

    def apply_limits(self) -> None:
        """Apply the current values in `size_limits` to the clients."""

    def longest_log_frames(self) -> int | None:
        """Return the length of the longest write-ahead log, or None if that is unknown."""

    def count_commits(self) -> dict[str, int]:
        """Return the number of commits on this node, keyed by where the transaction ran. Empty if unknown."""

    def long_reads(self, min_frames: int) -> list[Read]:
        """Return the reads still running since the previous call, on databases whose log has at least `min_frames`."""

    def end_read(self, token: int) -> None:
        """Abort a read that `long_reads` returned, unless it has finished.

        Later reads on its connection fail with READER_ENDED.
        """

    def watches(self, ask_node: Callable[[], Awaitable[object]]) -> Sequence[Watch]:
        """Return the watchers to run alongside the node.

        `ask_node` must send the node any request and return promptly.
        """
