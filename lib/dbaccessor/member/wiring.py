"""Creates the parts of a worker and connects them. Nothing here runs or makes decisions."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.client.connectors import MemberConnector
from dbaccessor.conf import FILE_NAME
from dbaccessor.dqlite import native
from dbaccessor.dqlite.roles.manager import RoleManager
from dbaccessor.dqlite.workarounds.snapshot_writing import SnapshotWriting
from dbaccessor.dqlite.workarounds.wal_watch import WalWatch
from dbaccessor.epoch import Epoch
from dbaccessor.member.address_watch import AddressWatch
from dbaccessor.member.commands import Commands
from dbaccessor.member.commit_barrier import CommitBarrier
from dbaccessor.member.commit_recorder import CommitRecorder
from dbaccessor.member.database_sizes import DatabaseSizes
from dbaccessor.member.deleted_databases import DeletedDatabases
from dbaccessor.member.executor import Executor
from dbaccessor.member.history.keeper import Keeper
from dbaccessor.member.history.recorder import Recorder
from dbaccessor.member.index_check import IndexCheck
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.leader import local_leader
from dbaccessor.member.leader.change_gate import ChangeGate
from dbaccessor.member.leader.duties import LeaderDuties
from dbaccessor.member.leader.local_leader import LocalLeader
from dbaccessor.member.leader.membership import Membership
from dbaccessor.member.monitor import Monitor
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.proxy import transport
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.listening import Listening
from dbaccessor.member.proxy.peer_news import PeerNews
from dbaccessor.member.records import MemberRecords
from dbaccessor.member.reporting import held_locks
from dbaccessor.member.reporting.charm_hooks import CharmHooks
from dbaccessor.member.reporting.metrics import Metrics
from dbaccessor.member.reporting.status_document import StatusDocument
from dbaccessor.member.roster import Roster
from dbaccessor.member.view_builder import ViewBuilder
from dbaccessor.member.waits import Departure, StatusRecord
from dbaccessor.member.watchdog import Watchdog
from dbaccessor.network.handshake import MembershipRequest, Outcome
from dbaccessor.network.tls import cert_files
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.start_permit import StartPermit
from dbaccessor.state.store import Store
from dbaccessor.status import Workers


class Watch(Protocol):
    async def run(self) -> None:
        """Run until cancelled."""


class Parts:
    """The parts of one worker. `Worker` describes the arguments. Create this on the worker's loop.

    The parts are created bottom-up. A part that depends on a later one is given a lambda or a method of this class.
    """

    def __init__(
        self,
        state_dir: Path,
        *,
        application: int,
        start_permit: Path | None,
        request_hook: Callable[[], None] | None,
        workers: Callable[[], Workers],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.wake = asyncio.Event()  # Triggers the worker's next step immediately.
        self.store = Store(state_dir)
        self.disk = Disk(state_dir)
        self.departure = Departure()
        self.status_record = StatusRecord(state_dir)
        self.metrics: Metrics = Metrics(
            database_sizes=lambda: self.database_sizes.known.values(),
            count_commits=lambda: native.load().guards.count_commits(),
            read_load=lambda: native.load().guards.read_load(self.database_sizes.names),
        )

        self._gate: ChangeGate = ChangeGate(lambda: local_leader.connect(self.node))
        self._history = Keeper(state_dir)
        self.node = NodeManager(self.store.data_dir)

        self._create_network()
        self._create_peers()
        self._create_databases(application)
        self._create_leader()
        self._create_steps(StartPermit(start_permit), workers)
        self._create_reports(request_hook, workers)
        self.background = self._create_background()
        self.optional = self._create_optional()

    def _create_network(self) -> None:
        """Create the transport, and the parts that handle the state exchanged over it."""
        self.dialer, self.proxy, self.raft_dialer = transport.create(
            on_request=self._handle_membership_request,
            on_hello=lambda hello: self.peer_news.record_hello(hello),
            on_answer=lambda answer: self.peer_news.record_answer(answer),
            on_refused=self.metrics.refused,
            terms=lambda: self.node.terms,
            data_dir=self.store.data_dir,
        )
        self.proxy.admitted.held_locks = native.load().guards.write_locks
        self.listening = Listening(self.dialer, self.proxy)
        self.advertisement = Advertisement(
            dialer=self.dialer,
            proxy=self.proxy,
            raft_dialer=self.raft_dialer,
            credentials=self.store.state_dir / cert_files.DIRECTORY,
        )
        self.peer_news: PeerNews = PeerNews(
            advertisement=self.advertisement,
            dialer=self.dialer,
            on_member=lambda hello: self.peers.record_call(hello),
            on_stranger=lambda controller_id, address: self.addresses.adopt_stranger(controller_id, address),
            wake=self.wake.set,
        )

    def _create_peers(self) -> None:
        """Create the parts that track the other members."""
        self.peers: PeerWatch = PeerWatch(self.dialer, self.dialer.others, self.wake.set)
        self.roster = Roster(
            conf_file=self.store.state_dir / FILE_NAME,
            known=KnownMembers(self.store),
            advertisement=self.advertisement,
            dialer=self.dialer,
        )
        views = ViewBuilder(
            advertisement=self.advertisement,
            dialer=self.dialer,
            proxy=self.proxy,
            node=self.node,
            peers=self.peers,
            roster=self.roster,
        )
        self.cluster_view = views.build
        self.addresses: AddressWatch = AddressWatch(
            roster=self.roster,
            advertisement=self.advertisement,
            dialer=self.dialer,
            proxy=self.proxy,
            peer_news=self.peer_news,
            peers=self.peers,
            cluster_view=self.cluster_view,
        )

    def _create_databases(self, application: int) -> None:
        """Create the member's own client, and the parts that query the databases."""
        self.connector = MemberConnector(
            self.dialer,
            local=lambda: self.node.local,
            terms=lambda: self.node.terms,
            stall=lambda: self.proxy.facts.stall,
        )
        self.leader_check = AsyncLeaderCheck(self.connector, self.metrics.confirmed)
        self.databases = Databases(
            connector=self.connector,
            leader_check=self.leader_check,
            counts=self.metrics.databases,
            version=application,
            epoch=self._epoch,
        )
        self.database_sizes: DatabaseSizes = DatabaseSizes(
            connector=self.connector,
            cluster_view=self.cluster_view,
            commit_index=self.node.commit_index,
        )
        self.records = MemberRecords(
            database=self.databases.database(CONTROLLER),
            roster=self.roster,
            data_dir=self.store.data_dir,
            departure=self.departure,
            application=application,
            cluster_view=self.cluster_view,
            on_announced=self.wake.set,
            commit_index=self.node.commit_index,
        )

    def _create_leader(self) -> None:
        """Create the parts that change members and roles while this node leads."""
        leader = LocalLeader(
            node=self.node,
            peers=self.peers,
            dialer=self.dialer,
            roster=self.roster,
            departure=self.departure,
            cluster_view=self.cluster_view,
            drain=self.proxy.drain,
        )
        self._roles = RoleManager(leader, self._gate.assign)
        self.membership = Membership(leader, self._gate, self._roles, self.roster, self.databases.database(CONTROLLER))
        self._duties = LeaderDuties(
            membership=self.membership,
            roster=self.roster,
            connector=self.connector,
            disk=self.disk,
            cluster_view=self.cluster_view,
        )

    def _create_steps(self, start_permit: StartPermit, workers: Callable[[], Workers]) -> None:
        """Create the parts that observe and act in each step of the loop, and the commands that run between steps."""
        self.monitor = Monitor(
            store=self.store,
            disk=self.disk,
            roster=self.roster,
            advertisement=self.advertisement,
            dialer=self.dialer,
            listening=self.listening,
            peer_news=self.peer_news,
            node=self.node,
            peers=self.peers,
            roles=self._roles,
            departure=self.departure,
            database_sizes=self.database_sizes,
            history=self._history,
            start_permit=start_permit,
            cluster_view=self.cluster_view,
            workers=workers,
        )
        self.executor = Executor(
            store=self.store,
            disk=self.disk,
            roster=self.roster,
            advertisement=self.advertisement,
            dialer=self.dialer,
            proxy=self.proxy,
            raft_dialer=self.raft_dialer,
            node=self.node,
            monitor=self.monitor,
            commit_barrier=CommitBarrier(self.dialer, self.peers, self.cluster_view, self.store.data_dir),
            records=self.records,
            status_record=self.status_record,
            departure=self.departure,
        )
        self.commands = Commands(
            store=self.store,
            roster=self.roster,
            dialer=self.dialer,
            raft_dialer=self.raft_dialer,
            drain=self.proxy.drain,
            node=self.node,
            peers=self.peers,
            connector=self.connector,
            databases=self.databases,
            monitor=self.monitor,
            executor=self.executor,
            status_record=self.status_record,
            departure=self.departure,
            wake=self.wake,
        )
        self._wal = WalWatch(
            guards=native.load().guards,
            leads=self.node.leads,
            hand_over=functools.partial(self.commands.transfer_leadership, is_urgent=True),
            restart=self.commands.restart_node,
            on_relief=self.metrics.count_wal_relief,
            is_taking_snapshot=self.node.is_taking_snapshot,
        )

    def _create_reports(self, request_hook: Callable[[], None] | None, workers: Callable[[], Workers]) -> None:
        """Create the parts that report to operators and to the charm."""
        self.status_document = StatusDocument(
            roster=self.roster,
            dialer=self.dialer,
            node=self.node,
            disk=self.disk,
            wal=self._wal,
            drain=self.proxy.drain,
            write_locks=lambda view: held_locks.collect(view, self.proxy.admitted),
            database_sizes=self.database_sizes,
            history=lambda: self._history.status,
            status_record=self.status_record,
            cluster_view=self.cluster_view,
            workers=workers,
        )
        self.charm_hooks = CharmHooks(
            store=self.store,
            disk=self.disk,
            roster=self.roster,
            records=self.records,
            cluster_view=self.cluster_view,
            status=self.status_document.build,
            notify=request_hook or (lambda: None),
            has_charm=request_hook is not None,
        )

    def _create_background(self) -> tuple[Watch, ...]:
        """Return the parts that run concurrently with the worker's loop, and without which the member must stop."""
        return (
            self.peers,
            self.addresses,
            self._roles,
            self.records,
            CommitRecorder(self.store.state_dir, self.node, self.roster.known, self.cluster_view),
            self._duties,
            self.charm_hooks,
            self._wal,
            Watchdog(lambda: self.node.local),
        )

    def _create_optional(self) -> tuple[Watch, ...]:
        """Return the concurrent parts that the member can serve without. One that fails is restarted."""
        return (
            SnapshotWriting(self.store.data_dir, self.node.pace_snapshots),
            self.database_sizes,
            Recorder(
                keeper=self._history, node=self.node, peers=self.peers, disk=self.disk, conf=lambda: self.roster.conf
            ),
            IndexCheck(connector=self.databases.connector, cluster_view=self.cluster_view),
            DeletedDatabases(
                databases=self.databases, cluster_view=self.cluster_view, commit_index=self.node.commit_index
            ),
        )

    def _epoch(self) -> Epoch | None:
        identity = self.advertisement.identity
        return None if identity is None else identity.epoch

    async def _handle_membership_request(self, request: MembershipRequest) -> Outcome:
        """Handle the request on the worker's loop. The proxy calls this on its own loop."""
        future = asyncio.run_coroutine_threadsafe(self.membership.handle(request), self._loop)
        return await asyncio.wrap_future(future)
