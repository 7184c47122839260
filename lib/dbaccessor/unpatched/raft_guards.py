"""Filters a member's raft messages to work around the election and replication bugs of an unpatched libdqlite.

`raft_aliases` and `old_entries` describe their own bugs. The following two are handled here.

A leader may only change the membership after committing an entry of its own term, which libdqlite does not check.
`member.leader.change_gate` waits for that commit, but the node could lose leadership and win another term before it
reads the change. The connection would not reveal this, because it stays open and a change needs no open database.
Outgoing vote requests are therefore blocked from before that wait until the node has responded to the change. A
promotion that is waiting for its member to catch up fails when the leader steps down, so it also stays within the term.
A cluster's only voter needs no votes, and is part of every majority, even after one change. See the model in
tests/support/models/member_changes.pml.

A voter in a newer term rejects a pre-vote for an older term without reporting its own term. If the rejected candidate
has the newest log, no other node can win either, and the cluster would never elect a leader. A leaderless node is
therefore moved to the newest term in which others request votes.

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
    """Guards the node in `data_dir`. `is_proven` is true if the functional tests have passed on its library."""

    data_dir: Path
    is_changing: Callable[[], bool]
    _: KW_ONLY
    is_proven: bool

    def incoming_filter(self, following: Following) -> Callable[[Pieces], memoryview]:
        old_entries = OldEntries(self.data_dir, lambda: following.offered > 0)
        return lambda pieces: old_entries.without(raft_aliases.rewrite(pieces))

    def filter_outgoing(self, pieces: Pieces) -> memoryview:
        if any(message is not None and message.kind == REQUEST_VOTE for _, message in pieces) and self.is_changing():
            raise ConnectionAbortedError("the node must not win an election during its membership change")
        # The voter's proxy sets the aliases too, unless it runs a version before 0.3.0.
        return protocol.join(raft_aliases.rewrite(pieces))

    def new_indexes(self, read_commit: Callable[[], int | None]) -> Indexes:
        return CommitBounds(self.is_changing, is_proven=self.is_proven)

    async def watch(
        self, newest_vote_request: Callable[[], tuple[int, int] | None], timing: Callable[[], Timing]
    ) -> None:
        while True:
            await asyncio.sleep(2 * timing().election_seconds)
            if (vote_request := newest_vote_request()) is not None:
                with closing(LocalNode(vote_request[0])) as node:
                    await new_term.enter(vote_request[1], node, timing())
