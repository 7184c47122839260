"""Flow 1, hop 4: holds what all parts of the worker share: this controller's files, node, connections and databases.

`look` examines the disk and asks this controller's node. `view` then returns everything that `decide` needs to know.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from pathlib import Path

from dbaccessor import errors, naturalorder, timing
from dbaccessor.conf import FILE_NAME, ConfReader, ControllerConf
from dbaccessor.database.confirm import Confirmer
from dbaccessor.database.connectors import MemberConnector
from dbaccessor.dqlite.raft import logcomparison, raftmembers
from dbaccessor.dqlite.roles.manager import RoleManager
from dbaccessor.member import leaderproof
from dbaccessor.member.clusterview import ClusterView
from dbaccessor.member.knownmembers import KnownMembers
from dbaccessor.member.leader.localleader import Leading, LocalLeader
from dbaccessor.member.membermetrics import Metrics
from dbaccessor.member.ownnode import OwnNode
from dbaccessor.member.peerwatch import PeerWatch
from dbaccessor.member.raftlogend import LogEnd
from dbaccessor.member.waits import Problems, StatusRecord
from dbaccessor.network.preamble import Answer, MembershipRequest, Outcome, RolesReport
from dbaccessor.network.presence import Presence
from dbaccessor.policy import situation
from dbaccessor.schema.namespaces import Databases
from dbaccessor.state.diskhealth import Disk
from dbaccessor.state.identity import DbState, Identity
from dbaccessor.state.startpermit import StartPermit
from dbaccessor.state.store import Store
from dbaccessor.tls import tlsfiles


class SharedState:
    """One object for all parts of a worker. Use it on the worker's event loop.

    `application` is the version of the program that embeds this package. The proxy's loop calls `on_request` to carry
    out a request to join or to leave. For `start_permit` see `dbaccessor.state.startpermit`.
    """

    def __init__(
        self,
        state_dir: Path,
        application: int,
        on_request: Callable[[MembershipRequest], Awaitable[Outcome]],
        start_permit: Path | None = None,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.application = application
        self.metrics = Metrics()
        self.status_record = StatusRecord(state_dir)
        # Set this to make the worker decide at once, for example because something has changed.
        self.wake = asyncio.Event()
        # `Commands` sets these flags. While either is set, the worker makes no decisions.
        self.leaving = self.stopping = False

        self.store = Store(state_dir)
        self.disk = Disk(state_dir)
        self.reader = ConfReader(state_dir / FILE_NAME)
        self.known = KnownMembers(self.store)
        self._start_permit = StartPermit(start_permit, self.store.data_dir)
        # What the charm has to publish about this node. None while the node is not a member.
        self.db_state: DbState | None = None

        self.timing = timing.for_latency()
        self.presence = Presence(
            self.timing,
            on_request,
            lambda controller_id: self.peers.record_call(controller_id),
            self.wake.set,
            credentials=state_dir / tlsfiles.DIRECTORY,
        )
        self.dialer, self.proxy = self.presence.dialer, self.presence.proxy
        self.raft_dialer = self.presence.raft_dialer
        self.proxy.on_refused = self.metrics.refused
        self.peers = PeerWatch(self.dialer, self.presence.targets, self.wake.set)

        self.own = OwnNode(self.store.data_dir, self.raft_dialer.connect)
        self.proxy.terms, self.proxy.data_dir = lambda: self.own.terms, self.store.data_dir
        self.leader = LocalLeader(self.own, self.peers, self.dialer, self.leading, self.cluster_view)
        self.roles = RoleManager(self.leader)
        self._log_end = LogEnd(self.store.data_dir)
        # Why libdqlite refused to start the node on its data, or "" if it has not refused.
        self.damage = ""
        # If this process has founded the cluster, the generation of its configuration at that time. Otherwise 0.
        self.founded_at_generation = 0
        # The number of frames in this node's longest write-ahead log. None if unknown, or if the node does not lead.
        self.log_frames: int | None = None
        # The loop time since which a leader has reported that this node is not a member. Otherwise infinity.
        self._removed_since = math.inf

        self.connector = MemberConnector(self.dialer, lambda: self.own.local, lambda: self.own.terms)
        self.confirmer = Confirmer(self.connector)
        self.confirmer.on_round = self.metrics.confirmed
        self.databases = Databases(
            self.connector,
            self.confirmer,
            self.metrics.databases,
            application,
            epoch=lambda: self.identity and self.identity.epoch,
        )
        # The identity that this node last registered in the database (`schema.noderows`). None until it has done so.
        self.announced_as: Identity | None = None
        # Why this node cannot register itself in the database, or "".
        self.row_problem = ""

    @property
    def conf(self) -> ControllerConf | None:
        return self.reader.conf

    @property
    def identity(self) -> Identity | None:
        return self.presence.identity

    @property
    def announced(self) -> bool:
        """Return whether this node has registered its current identity in the database (`schema.noderows`)."""
        return self.identity is not None and self.announced_as == self.identity

    def load(self) -> None:
        self.db_state = self.store.db_state()
        self.known.load()
        self.reader = ConfReader(self.reader.path, floor=self.known.members.generation)
        self.become(self.store.identity())
        self.update_addresses()

    def become(self, identity: Identity | None) -> None:
        """Use this identity from now on, and show it to all other controllers."""
        if identity is None:
            self.db_state = None
        self.presence.become(identity)
        self.publish()

    def use_latency(self, latency_ms: int) -> None:
        self.timing = self.dialer.timing = timing.for_latency(latency_ms)
        self.proxy.admitted.stretch = timing.stretch(latency_ms)

    def update_addresses(self) -> None:
        members = self.known.members
        earlier = {k.controller_id: k.address for k in members.known if k.address}
        self.presence.use_configuration(self.conf, {**earlier, **members.addresses})

    def remember_unlisted(self, controller_id: str, address: str, generation: int) -> None:
        """Remember a controller that joins at this generation, although controller.conf does not list it.

        Call this before the node is added. Raft must be able to dial it. And from then on, the outdated file must not
        count as proof that this node is the last one.
        """
        addresses = {**self.known.members.addresses, controller_id: address}
        self.known.save(recorded=generation, recorded_by=(controller_id,), addresses=addresses)
        self.update_addresses()

    def publish(self) -> None:
        """Update what this controller tells other controllers about itself."""
        running, end = self.own.running, self._log_end.of(self.identity, running=self.own.running)
        leader = self.cluster_view().leader if running else ""
        state = Answer(
            accepted=True,
            holds_data=running or self.store.has_files(),
            running=running,
            leader=leader,
            last_term=end.last.term,
            last_index=end.last.index,
            empty=end.empty,
            ailing=self.disk.problem,
            retiring=self.stopping or self.leaving,
            roles=RolesReport(self.roles.lagging, self.roles.pending),
            copied=self._copied(),
        )
        self.presence.publish(state)

    async def close(self) -> None:
        self.databases.close()
        self.confirmer.close()
        self.raft_dialer.stop()
        await self.own.stop()
        await self.proxy.stop()

    async def look(self) -> ClusterView:
        """Check the disk, probe the local node, and update what peers are told. Return how the cluster looks now."""
        self.disk.look()
        await self.own.look()
        await self._start_permit.look(self.identity, running=self.own.running)
        cluster_view = self.cluster_view()
        self.own.record_leader(cluster_view.leader)
        self.status_record.record_leader(cluster_view.leader)
        removed = cluster_view.removed and self.identity is not None and self.identity.state == "member"
        self._removed_since = min(self._removed_since, self._loop.time()) if removed else math.inf
        await self._log_end.look(
            self.identity,
            cluster_view.own_role,
            silent_seconds=self.own.silent_seconds if self.own.running else None,
            hold_seconds=self.timing.hold_seconds,
            closed=self.known.members.closed,
        )
        self.publish()
        return cluster_view

    async def log_problem(self, identity: Identity) -> str:
        """Return why the node must not start with its log, or "". Raises NotReady or DialError if it cannot tell."""
        leader, directory = self.cluster_view().leaders_word, self.store.data_dir
        if leader is not None and (ip := self.dialer.book.addresses.get(leader.controller_id)) is not None:

            async def ask(index: int) -> logcomparison.Entry | None:
                return (await self.dialer.ask(ip, index)).entry

            if not await logcomparison.contradiction(directory, identity.name, ask):
                return ""
            # A leader that was replaced has an old log. After the proof its log is current, so compare once more.
            await leaderproof.require(self.connector, leader.name, self.timing.hold_seconds)
            return await logcomparison.contradiction(directory, identity.name, ask)
        hold_seconds, peers = self.timing.hold_seconds, self.peers.peers(identity.cluster_uuid)
        unclear = [p.controller_id for p in peers if not p.answers and (p.silent_seconds or 0.0) < hold_seconds]
        if unclear and await asyncio.to_thread(raftmembers.voters, directory) == (identity.name,):
            # The node's log lists it as the only voter, so it would lead at once. But if its disk was rolled back, the
            # cluster may have other voters by now, and they may have a leader.
            raise errors.NotReady(f"this node can lead alone, but controller {', '.join(unclear)} has not answered yet")
        return ""

    def cluster_view(self) -> ClusterView:
        return ClusterView(
            self.identity, self.own.probe, self.peers.answers(), self.known.members.role, self.proxy.facts
        )

    def leading(self) -> Leading | None:
        """Return None if this node does not lead, or is about to stop."""
        identity, conf, cluster_view = self.identity, self.conf, self.cluster_view()
        if self.stopping or identity is None or conf is None or not cluster_view.leading:
            return None
        return Leading(identity.dqlite_id, conf, cluster_view.members, cluster_view.alive)

    def view(self, cluster_view: ClusterView) -> situation.View:
        """Return everything that `decide` needs to know."""
        members, marked_id, copied = self.known.members, self.store.marked_id(), self._copied()
        cluster = self.identity or self.conf
        end = self._log_end.of(self.identity, running=False)
        known = {k.name for k in members.known if not k.dropped} | {m.name for m in cluster_view.members}
        word = cluster_view.leaders_word
        is_removed = self._loop.time() - self._removed_since >= self.timing.hold_seconds
        running = situation.Running(
            cluster_view.own_role,
            cluster_view.leader,
            self.own.silent_seconds,
            self._log_end.of(self.identity, running=True).last,
            answers=self.own.probe is not None,
            removed_by=word.name if word is not None and is_removed else "",
            co_voter=cluster_view.co_voter,
            out_of_reach=self.own.terms is not None and self.own.terms.out_of_reach,
        )
        return situation.View(
            conf=self.conf,
            conf_problem=self.reader.problem,
            disk=situation.Disk(
                identity=self.identity,
                marked_id=marked_id,
                has_files=marked_id is not None or self.store.has_files(),
                copied=copied,
                last=end.last,
                damage=self.damage or (end.damage if copied else ""),
                held=members.held,
            ),
            running=running if self.own.running else None,
            peers=self.peers.peers(cluster.cluster_uuid if cluster is not None else ""),
            members=tuple(naturalorder.sort(known)),
            strangers=self.presence.strangers,
            heard_epoch=self.presence.heard_epoch,
            recorded_generation=members.recorded,
            recorded_by=members.recorded_by,
            peers_asked=self.peers.asked(self.presence.targets()),
            may_start=self._start_permit.given,
            last_members=tuple(m.name for m in cluster_view.members) or self._start_permit.logged_members,
            hold_seconds=self.timing.hold_seconds,
        )

    def _copied(self) -> bool:
        """Return whether the node is stopped, and its data directory is a copy (`Store.is_copied`)."""
        return self.identity is not None and not self.own.running and self.store.is_copied(self.identity)

    def problems(self) -> Problems:
        """Return the problems of this controller that `decide` does not report."""
        keyring = self.dialer.keyring
        return Problems(
            self.presence.listen_problem,
            self.disk.fault,
            keyring.problem() if keyring is not None else None,
            self.peers.distrusted(),
            self.row_problem,
            unreachable=self.presence.unreachable,
        )

    def connection_problem(self) -> tuple[str, str]:
        """Return (problem, remedy) if this controller cannot use its address or its certificate; else ("", "")."""
        own = self.problems().own()
        return "; ".join(reason for _, reason, _ in own), "; ".join(remedy for _, _, remedy in own)
