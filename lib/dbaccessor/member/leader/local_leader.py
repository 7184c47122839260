"""Adapts the local node and its peers' responses to the role manager (`dbaccessor.dqlite.roles.manager.Leader`)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.protocol.connection import Connection, Member
from dbaccessor.dqlite.roles.health import Report, Survey
from dbaccessor.member import cluster_view
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.proxy.drain import Drain
from dbaccessor.member.roster import Roster
from dbaccessor.member.waits import Departure
from dbaccessor.network.dial import Dialer
from dbaccessor.state.identity import controller_of
from dbaccessor.timing import Timing

_CHANGE_SECONDS = 5.0


@dataclass(frozen=True)
class Leading:
    """The cluster while this node leads. `members` may be 0.25 s old: read them again before changing them."""

    dqlite_id: int
    conf: ControllerConf
    members: tuple[Member, ...]
    alive: frozenset[int]
    cluster_uuid: str


@dataclass(frozen=True, kw_only=True)
class LocalLeader:
    """The local node in its role as leader, together with its peers' responses."""

    node: NodeManager
    peers: PeerWatch
    dialer: Dialer
    roster: Roster
    departure: Departure
    cluster_view: Callable[[], ClusterView]
    drain: Drain

    @property
    def timing(self) -> Timing:
        return self.dialer.timing

    def leading(self) -> Leading | None:
        """Return the cluster's state, or None if this node is not the leader or is about to stop."""
        view = self.cluster_view()
        conf = self.roster.conf
        if self.departure.stopping or view.identity is None or conf is None or not view.leading:
            return None
        return Leading(view.identity.dqlite_id, conf, view.members, view.alive, view.identity.cluster_uuid)

    def survey(self) -> Survey | None:
        if (leading := self.leading()) is None:
            return None
        departed = {m.dqlite_id for m in leading.members if controller_of(m.name) in leading.conf.departed}
        reports = {
            dqlite_id: Report(
                cluster_view.members_of(answer.members),
                answer.failure_domain,
                ailing=bool(answer.ailing),
                retiring=answer.retiring or dqlite_id in departed,
            )
            for dqlite_id, answer in self.cluster_view().running.items()
        }
        terms = self.node.terms
        progress = terms.progress if terms is not None and terms.report is not None else None
        return Survey(leading.dqlite_id, leading.members, reports, progress, self.timing)

    async def poll(self) -> None:
        await self.peers.poll()

    async def connect(self) -> Connection:
        return await connect(self.node)

    def drained(self) -> AbstractAsyncContextManager[None]:
        return self.drain.drained()


async def connect(node: NodeManager) -> Connection:
    """Return a new connection to the local node. Raises NotReady or OSError."""
    if node.local is None:
        raise errors.NotReady("the node has stopped")
    return await node.local.connect(_CHANGE_SECONDS)
