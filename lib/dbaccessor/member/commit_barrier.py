"""Makes a leader prove that the cluster does not need this node, before this node gives up its data or its id.

A node's claim to be the leader proves nothing: a leader that was paused and replaced makes the same claim with an old
log. A commit is proof. If it succeeds while this node is stopped, the leader has every committed entry, and so does a
majority of the voters that excludes this node.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable
from pathlib import Path

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.raft import log_comparison, membership
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.policy.cluster_identity import ClusterIdentity
from dbaccessor.network import handshake
from dbaccessor.network.dial import Caller, Dialer, RefusedByPeer
from dbaccessor.state.identity import Identity


@dataclasses.dataclass(frozen=True)
class CommitBarrier:
    """Waits for a commit by the leader, which shows that the cluster works without this node.

    Use this only while the local node is stopped.
    """

    dialer: Dialer
    peers: PeerWatch
    cluster_view: Callable[[], ClusterView]
    data_dir: Path

    async def require(self, leader: str) -> None:
        """Raise NotReady unless `leader` commits a write now, or an operator has expelled this controller."""
        answer = next((a for a in self.peers.answers().values() if a.name == leader), None)
        if answer is None:
            raise errors.NotReady(f"this node is keeping its data because {leader} is not responding")
        # Connect as a client in the leader's epoch, because this node's own identity may be missing or wrong.
        client = dataclasses.replace(self.dialer, caller=Caller(answer.cluster_uuid, answer.epoch))
        try:
            await require(Connector(client), leader, self.dialer.timing.hold_seconds)
        except errors.NotReady as error:
            refusal = error.__cause__
            me = self.dialer.caller.controller_id
            if not (isinstance(refusal, RefusedByPeer) and handshake.is_expelled(me, refusal.answer)):
                raise

    async def log_problem(self, identity: Identity, commit_index: int = 0) -> str | None:
        """Return why the node must not start with its log, or None. Raises NotReady or DialError if unsure."""
        leader = self.cluster_view().leader_answer
        directory = self.data_dir
        if leader is not None and (address := self.dialer.book.addresses.get(leader.controller_id)) is not None:

            async def ask(index: int) -> log_comparison.Entry | None:
                return (await self.dialer.ask(address, index)).entry

            if not await log_comparison.contradiction(directory, identity.name, ask, commit_index, leader.restarts):
                return None
            # A deposed leader has an old log. The commit proves that this leader's log is current, so compare again.
            await self.require(leader.name)
            return await log_comparison.contradiction(directory, identity.name, ask, commit_index, leader.restarts)
        hold_seconds = self.dialer.timing.hold_seconds
        peers = self.peers.peers(ClusterIdentity(identity.cluster_uuid))
        pending_ids = [p.controller_id for p in peers if not p.answers and (p.silent_seconds or 0.0) < hold_seconds]
        if pending_ids and await asyncio.to_thread(membership.voters, directory) == (identity.name,):
            # The node's log lists it as the only voter, so it would become the leader immediately. But if its disk was
            # rolled back, the cluster may have other voters by now, and they may have a leader.
            raise errors.NotReady(
                f"this node can lead alone, but member {', '.join(pending_ids)} has not responded yet"
            )
        return None


async def require(connector: Connector, leader: str, limit_seconds: float) -> None:
    """Make `leader` commit a write that changes no rows. Call this only while the local node is stopped.

    Raises NotReady unless the write was committed in time.
    """
    deadline = asyncio.get_running_loop().time() + limit_seconds

    async def commit() -> None:
        async with await connector.to_member(leader, deadline=deadline) as connection:
            await connection.open_database(CONTROLLER, deadline_seconds=retry.left(deadline))
            # SQLite writes the header page even if the field already has this value.
            await connection.set_application_id(0, deadline_seconds=retry.left(deadline))

    try:
        await retry.Retries(deadline).run(commit)
    except (errors.DbAccessorError, OSError) as error:
        raise errors.NotReady(
            f"this node is keeping its data because {leader} has not committed a write without it: {error}"
        ) from error
