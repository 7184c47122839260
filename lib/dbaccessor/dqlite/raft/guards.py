"""Says what a member does to raft's messages for the sake of its libdqlite. For the engine, it does nothing."""

from __future__ import annotations

from collections.abc import Callable

from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.dqlite.raft.protocol import Pieces
from dbaccessor.dqlite.raft.read_index import Indexes
from dbaccessor.timing import Timing


class Guards:
    """Passes every message unchanged. `dbaccessor.unpatched.raft_guards` overrides each method."""

    def for_arriving(self, following: Following) -> Callable[[Pieces], memoryview]:
        """Return the function that makes the bytes for the node from the pieces of one incoming connection."""
        return protocol.join

    def leaving(self, pieces: Pieces) -> memoryview:
        """Return the bytes to send for these pieces from the node. An OSError ends their connection instead."""
        return protocol.join(pieces)

    def new_indexes(self, read_commit: Callable[[], int | None]) -> Indexes:
        """Return the bounds for local reads for one run of the node. `read_commit` is its `Node.commit_index`."""
        return Indexes(read_commit)

    async def watch(self, asked: Callable[[], tuple[int, int] | None], timing: Callable[[], Timing]) -> None:
        """Run beside the proxy. `asked` returns the node's Dqlite id, and the newest term of a vote request to it."""


NONE = Guards()
