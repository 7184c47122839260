"""Checks this controller's disk and node, publishes their state to the peers, and collects the input for `decide`."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from dbaccessor import __version__, timing
from dbaccessor.dqlite.local_node import MemberFact
from dbaccessor.dqlite.raft.backlog import Backlog
from dbaccessor.dqlite.roles.manager import RoleManager
from dbaccessor.member import raft_watch
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.database_sizes import DatabaseSizes
from dbaccessor.member.history.keeper import Keeper
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.policy import cluster_identity, situation
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.listening import Listening
from dbaccessor.member.proxy.peer_news import PeerNews
from dbaccessor.member.raft_log_end import LogEnd
from dbaccessor.member.roster import Roster
from dbaccessor.member.stall_watch import StallWatch
from dbaccessor.member.transaction_limit import TransactionLimit
from dbaccessor.member.waits import Departure, Problems
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import Answer, RolesReport
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import PARTS_SCHEMA, Identity
from dbaccessor.state.start_permit import StartPermit
from dbaccessor.state.store import Store
from dbaccessor.status import Workers
from dbaccessor.support import natural_order


@dataclass(kw_only=True)
class Monitor:
    """Polls the local disk and node, and builds the View for `decide`. Use it on the worker's loop."""

    store: Store
    disk: Disk
    roster: Roster
    advertisement: Advertisement
    dialer: Dialer
    listening: Listening
    peer_news: PeerNews
    node: NodeManager
    peers: PeerWatch
    roles: RoleManager
    departure: Departure
    database_sizes: DatabaseSizes
    history: Keeper
    start_permit: StartPermit
    cluster_view: Callable[[], ClusterView]
    workers: Callable[[], Workers]

    def __post_init__(self) -> None:
        self._log_end = LogEnd(self.store.data_dir)
        self._stall_watch = StallWatch()
        self._transaction_limit = TransactionLimit(self.node, self.roster.known, self.disk)
        # The monotonic time since which a leader has reported that this node is not a member. Otherwise infinity.
        self._removed_since = math.inf
        self._had_leader_at = -math.inf

    @property
    def identity(self) -> Identity | None:
        return self.advertisement.identity

    @property
    def restart_reason(self) -> str | None:
        """Return why the running node has to restart from its log now, or None."""
        if self.node.disk_failure is None:
            return self.node.restart_reason
        return "the disk has recovered after a failed write" if self.disk.is_retry_due else None

    def load(self) -> None:
        """Read the identity and the members from the disk."""
        self.roster.load()
        self.set_identity(self.store.identity())

    def set_identity(self, identity: Identity | None) -> None:
        """Switch to this identity, and publish it to the other controllers."""
        self.advertisement.set_identity(identity)
        self.peer_news.forget_epoch()
        self.publish()

    def check_claim(self, cluster_view: ClusterView) -> Wait | None:
        """Return a Wait if another cluster has claimed this node. The claim is saved, so that it survives a restart."""
        identity = self.identity
        conf = self.roster.conf
        if identity is None or conf is None:
            return None
        claim = self.peer_news.claim
        # A running node that has not responded may have members that are not recorded yet.
        knows_members = not self.node.running or bool(cluster_view.members)
        if claim is not None and claim[0] == identity.dqlite_id and not identity.claimed_by and knows_members:
            nodes = {k.name for k in self.roster.known.members.known} | {m.name for m in cluster_view.members}
            if cluster_identity.may_be_stray(conf, identity, nodes):
                identity = msgspec.structs.replace(identity, claimed_by=claim[1])
                self.set_identity(identity)  # First, so that it applies even if the disk is full.
                self.store.save_identity(identity)
        return cluster_identity.claim_wait(conf, identity)

    def publish(self) -> None:
        """Update the state that this controller reports to other controllers."""
        running = self.node.running
        log_end = self._log_end.of(self.identity, running=self.node.running)
        view = self.cluster_view() if running else ClusterView()
        leader = view.leader
        if leader:
            self._had_leader_at = time.monotonic()
        health = self.roles.health
        fault = self.node.raft.fault
        state = Answer(
            accepted=True,
            holds_data=running or self.store.has_files(),
            running=running,
            leader=leader,
            had_leader=time.monotonic() - self._had_leader_at < timing.ABSENT_SECONDS,
            last_term=log_end.last.term,
            last_index=log_end.last.index,
            empty=log_end.empty,
            ailing=self.disk.problem
            or (f"{fault}; it will restart automatically; if this persists, see its log" if fault else ""),
            retiring=self.departure.stopping or self.departure.leaving,
            roles=RolesReport(health.lagging, self.roles.pending, health.left_behind, health.lags, health.refusing),
            stall=self._stall_watch.stall if running else None,
            local_stall=self._stall_watch.local_stall,
            version=__version__,
            workers=self.workers(),
            nearly_full=self.database_sizes.nearly_full,
            free_pages=self.database_sizes.free_pages,
            being_replaced=self.database_sizes.being_replaced,
            history_since=self.history.status.since,
            room=self._transaction_limit.room,
            sends_parts=self.roster.known.members.sends_parts,
            has_parts=self.roster.known.members.schema >= PARTS_SCHEMA,
            can_shrink=running,
            copied=self._is_copy(),
            gave_up_data=self.identity is None and self.advertisement.cluster.name in self.roster.known.members.held,
            dropped=tuple(known.name for known in self.roster.known.dropped),
            restarts=self.roster.known.restarts(self.identity),
            lost_writes=self.store.lost_writes(),
        )
        self.advertisement.publish(state)

    async def poll(self) -> ClusterView:
        """Check the disk, probe the local node, and publish the result. Return the current view of the cluster."""
        if self.disk.failure is None and (failure := self.node.disk_failure):
            self.disk.record_failure(failure)
        self.disk.poll()
        await self.node.poll()
        self.start_permit.poll(running=self.node.running)
        if await self.roster.known.poll(self.identity, running=self.node.running):
            self.roster.update_addresses()
        cluster_view = self.cluster_view()
        self.node.record_leader(cluster_view.leader)
        self._transaction_limit.poll(cluster_view)
        backlog = self.node.terms.backlog if self.node.terms is not None else Backlog()
        self._stall_watch.poll(cluster_view, backlog, self.node.log_indexes())
        await self._watch_raft(cluster_view)
        is_removed = cluster_view.removed and self.identity is not None and self.identity.state == "member"
        self._removed_since = min(self._removed_since, time.monotonic()) if is_removed else math.inf
        await self._log_end.poll(
            self.identity,
            cluster_view.local_role,
            silent_seconds=self.node.silent_seconds if self.node.running else None,
            hold_seconds=self.dialer.timing.hold_seconds,
            closed=self.roster.known.members.closed,
        )
        self.publish()
        return cluster_view

    async def _watch_raft(self, cluster_view: ClusterView) -> None:
        node = self.node
        answer = cluster_view.leader_answer
        # Raft records a failed write before it stops, so check in the opposite order.
        if node.has_raft_stopped and node.disk_failure is None:
            node.raft.record_fault(raft_watch.STOPPED)
        elif node.local is not None and node.terms is not None and node.disk_failure is None:
            leader = None if answer is None else MemberFact(answer.dqlite_id, answer.name, "voter")
            await node.raft.poll(
                node.local, node.terms, node.probe, cluster_view.local_role, leader, self.dialer.timing
            )

    def view(self, cluster_view: ClusterView, damage: str) -> situation.View:
        """Return everything that `decide` needs to know. `damage` is why the node could not start on its data."""
        self.roster.remember_answers(self.peers.answers())
        members = self.roster.known.members
        marked_id = self.store.marked_id()
        is_copy = self._is_copy()
        log_end = self._log_end.of(self.identity, running=False)
        member_names = {k.name for k in members.known if not k.dropped} | {m.name for m in cluster_view.members}
        answer = cluster_view.leader_answer
        is_removed = time.monotonic() - self._removed_since >= self.dialer.timing.hold_seconds
        # Without its row, this node can't tell whether controller.conf predates a member's join. The member's silence
        # must then not allow this node to continue alone, but its response can still forbid a rebuild.
        unconfirmed_ids = self.roster.unconfirmed_ids
        peers = self.peers.peers(self.advertisement.cluster)
        running = situation.Running(
            cluster_view.local_role,
            cluster_view.leader,
            self.node.silent_seconds,
            self._log_end.of(self.identity, running=True).last,
            answers=self.node.probe is not None,
            removed_by=answer.name if answer is not None and is_removed else "",
            co_voter=cluster_view.co_voter,
            out_of_reach=self.node.terms is not None and self.node.terms.out_of_reach,
        )
        return situation.View(
            conf=self.roster.conf,
            conf_problem=self.roster.conf_problem,
            disk=situation.Disk(
                identity=self.identity,
                marked_id=marked_id,
                has_files=marked_id is not None or self.store.has_files(),
                copied=is_copy,
                last=log_end.last,
                damage=damage or (log_end.damage if is_copy else ""),
                past_cluster_uuids=members.held,
            ),
            running=running if self.node.running else None,
            peers=tuple(p for p in peers if p.controller_id not in unconfirmed_ids or self._is_ahead(p, running)),
            members=tuple(natural_order.sort(member_names)),
            strangers=self.peer_news.strangers,
            foreign=frozenset(members.foreign),
            unheard=frozenset(members.unheard),
            heard_epoch=self.peer_news.newer_epoch,
            recorded_generation=members.recorded,
            recorded_by=members.recorded_by,
            peers_asked=self.peers.has_polled(self.dialer.others()),
            may_start=self.start_permit.given,
            last_members=tuple(m.name for m in cluster_view.members) or self.roster.known.logged_names,
            hold_seconds=self.dialer.timing.hold_seconds,
        )

    def _is_ahead(self, peer: situation.Peer, running: situation.Running) -> bool:
        """Return whether the peer follows a leader, or has a newer log than the running node in the same epoch."""
        is_comparable = self.node.running and self.identity is not None and peer.epoch == self.identity.epoch
        has_newer_log = is_comparable and peer.superseded is None and peer.last > running.last
        return bool(peer.holds_data and (peer.leader or has_newer_log))

    def _is_copy(self) -> bool:
        """Return whether the node is stopped, and its data directory is a copy (`Store.is_copied`)."""
        return self.identity is not None and not self.node.running and self.store.is_copied(self.identity)

    def problems(self) -> Problems:
        """Return this controller's problems that `decide` does not report."""
        keyring = self.dialer.keyring
        return Problems(
            self.listening.problem,
            self.disk.fault,
            keyring.problem() if keyring is not None else None,
            self.peers.distrusted(),
            unreachable=self.listening.unreachable,
            conf=self.roster.conf,
            unparsed=self.node.terms.unparsed if self.node.terms is not None else None,
        )

    def connection_problem(self) -> tuple[str, str]:
        """Return (problem, remedy) if this controller cannot use its address or its certificate; else ("", "")."""
        problems = self.problems().local()
        return "; ".join(wait.reason for wait in problems), "; ".join(wait.remedy for wait in problems)
