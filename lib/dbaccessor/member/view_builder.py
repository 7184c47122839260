"""Combines the latest reports from the local node and the other members into a `ClusterView`."""

from __future__ import annotations

from dataclasses import dataclass

from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.roster import Roster
from dbaccessor.network.dial import Dialer


@dataclass(frozen=True, kw_only=True)
class ViewBuilder:
    """Builds views from the responses already received, without sending requests. Use it on the worker's loop."""

    advertisement: Advertisement
    dialer: Dialer
    proxy: Proxy
    node: NodeManager
    peers: PeerWatch
    roster: Roster

    def build(self) -> ClusterView:
        peers = self.peers
        # The other members learn of a new leader within one heartbeat.
        leader_known_at = self.node.leader_since + self.dialer.timing.heartbeat_seconds
        return ClusterView(
            identity=self.advertisement.identity,
            probe=self.node.probe,
            answers={i: answer for i, answer in peers.answers().items() if not self.advertisement.is_foreign(answer)},
            remembered_role=self.roster.known.members.role,
            own=self.proxy.facts,
            outdated=peers.polled_before(leader_known_at),
            last_answers=peers.last_answers(),
            absences=peers.absences(),
            unsettled=peers.unsettled(self.node.leader_since),
            unchanged_seconds=peers.unchanged_seconds(),
        )
