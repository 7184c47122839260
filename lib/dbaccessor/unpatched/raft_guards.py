"""Connects the guards of raft to a member's proxy. Two of them are small enough to stand here.

A leader may change the members only after it has committed an entry of its own term, and libdqlite does not check this.
`member.leader.change_gate` waits for that commit, but the node could lose its leadership and win another term before it
reads the change. A connection would not show that: it stays open, and a change needs no open database. So no vote
request leaves the node from before that wait until the node has answered the change. A promotion that waits for its
member to catch up fails when the leader steps down, so it stays within the term too. The only voter of a cluster needs
no votes. It is part of every majority, also after one change. tests/support/models/member_changes.pml is a model.

A voter in a newer term refuses a pre-vote for an older term, but does not name its own term. If the refused candidate
has the newest log, no other node can win either, and the cluster would have no leader for ever. So a node without a
leader is moved into the newest term in which others ask for votes.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/member/test_change_gate.py and test_later_term.py
Remove when: every supported library has the patches 0020 to 0024, and reports its commit index
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from dataclasses import KW_ONLY, dataclass
from pathlib import Path

from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.dqlite.raft.guards import Guards
from dbaccessor.dqlite.raft.protocol import REQUEST_VOTE, Pieces
from dbaccessor.dqlite.raft.read_index import Indexes
from dbaccessor.dqlite.workarounds import new_term
from dbaccessor.timing import Timing
from dbaccessor.unpatched import raft_aliases
from dbaccessor.unpatched.commit_bounds import CommitBounds
from dbaccessor.unpatched.old_entries import OldEntries


@dataclass(frozen=True)
class RaftGuards(Guards):
    """Guards the node in `data_dir`. `is_proven` says that the functional tests have passed on its library."""

    data_dir: Path
    is_changing: Callable[[], bool]
    _: KW_ONLY
    is_proven: bool

    def for_arriving(self, following: Following) -> Callable[[Pieces], memoryview]:
        old = OldEntries(self.data_dir, lambda: following.offered > 0)
        return lambda pieces: old.without(raft_aliases.rewrite(pieces))

    def leaving(self, pieces: Pieces) -> memoryview:
        if any(message is not None and message.kind == REQUEST_VOTE for _, message in pieces) and self.is_changing():
            raise ConnectionAbortedError("the node must not win an election during its membership change")
        # The voter's proxy sets the aliases too, unless it runs a version before 0.3.0.
        return protocol.join(raft_aliases.rewrite(pieces))

    def new_indexes(self, read_commit: Callable[[], int | None]) -> Indexes:
        return CommitBounds(self.is_changing, is_proven=self.is_proven)

    async def watch(self, asked: Callable[[], tuple[int, int] | None], timing: Callable[[], Timing]) -> None:
        while True:
            await asyncio.sleep(2 * timing().election_seconds)
            if (found := asked()) is not None:
                with closing(LocalNode(found[0])) as node:
                    await new_term.enter(found[1], node, timing())
