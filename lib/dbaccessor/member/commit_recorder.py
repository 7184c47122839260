"""Records the evidence of a rollback: the node's commit index, and the restarts of the whole cluster.

See `dbaccessor.state.commit_record` and `dbaccessor.dqlite.raft.restarts`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from dbaccessor.dqlite.raft import log_comparison, restarts
from dbaccessor.dqlite.raft.entries import Committed
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.state import commit_record
from dbaccessor.state.identity import Identity, Restarts
from dbaccessor.state.reading import DATA
from dbaccessor.support import ticks

_PERIOD_SECONDS = 0.5


@dataclass(frozen=True)
class CommitRecorder:
    """Saves the commit index in the background whenever it has changed, so that no commit waits for the record."""

    state_dir: Path
    node: NodeManager
    known: KnownMembers
    cluster_view: Callable[[], ClusterView]

    async def run(self) -> None:
        saved_index = None
        while True:
            await ticks.next_tick(_PERIOD_SECONDS)
            index = self.node.commit_index()
            identity = self.node.identity
            terms = self.node.terms
            if identity is None or terms is None or index is None or index == saved_index:
                continue
            with contextlib.suppress(RuntimeError):  # No thread is available. The next round tries again.
                if await asyncio.to_thread(commit_record.save, self.state_dir, identity, index):
                    terms.following.recorded = commit_record.load(self.state_dir, identity)
                    await self._save_restarts(identity, Committed(index, terms.following.recorded.term))
                    saved_index = index

    async def _save_restarts(self, identity: Identity, committed: Committed) -> None:
        """Add the latest restart from the log, and the leader's, which a node that joined later has never seen."""
        leader = self.cluster_view().leader_answer
        entries = [*self.known.restarts(identity), *(leader.restarts if leader is not None else ())]
        latest = restarts.number(committed.term)
        if latest and all(restarts.number(entry.term) != latest for entry in entries):
            first = await asyncio.to_thread(log_comparison.find_restart, self.state_dir / DATA, committed)
            entries += [] if first is None else [first]
        # An entry from a later term than the node's own belongs to a history that was rolled back.
        merged = restarts.merge(entry for entry in entries if entry.term <= committed.term)
        if merged != self.known.restarts(identity) and self.node.running and self.node.identity == identity:
            self.known.save(restarts=Restarts(identity.epoch, merged))
