"""Hooks that let a member filter raft messages to work around libdqlite bugs. The engine needs none."""

from __future__ import annotations

from collections.abc import Callable

from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.dqlite.raft.protocol import Pieces
from dbaccessor.dqlite.raft.read_index import Indexes
from dbaccessor.timing import Timing


class Guards:
    """Passes every message unchanged. `dbaccessor.unpatched.raft_guards` overrides each method."""

    def incoming_filter(self, following: Following) -> Callable[[Pieces], memoryview]:
        """Return a function that converts the pieces from one incoming connection to the bytes to pass to the node."""
        return protocol.join

    def filter_outgoing(self, pieces: Pieces) -> memoryview:
        """Return the bytes to send for these outgoing pieces. Raising OSError closes their connection instead."""
        return protocol.join(pieces)

    def new_indexes(self, read_commit: Callable[[], int | None]) -> Indexes:
        """Return the bounds for local reads for one run of the node. `read_commit` is its `Node.commit_index`."""
        return Indexes(read_commit)

    async def watch(
        self, newest_vote_request: Callable[[], tuple[int, int] | None], timing: Callable[[], Timing]
    ) -> None:
        """Run alongside the proxy. `newest_vote_request` returns the node's Dqlite id and that request's term."""


NONE = Guards()
