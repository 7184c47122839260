"""The worker that owns this controller's Dqlite node. It looks, decides, acts, and looks again.

One loop makes all changes to the node. It reads controller.conf, looks (`dbaccessor.member.monitor`), asks `decide`
(`dbaccessor.member.policy.decide`), and carries out the one Action that `decide` returns
(`dbaccessor.member.executor`). Commands from outside run between two steps of the loop (`dbaccessor.member.commands`).

Other tasks run at the same time, and stop the node only through a command. They poll the other controllers, keep
records about members, do the leader's duties, report news to the charm, and watch the write-ahead log. Dqlite's role
manager runs among them. The proxy has its own thread.

To end the worker, call `commands.stop`, and then cancel `run`.
"""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import functools
import logging
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from pathlib import Path
from typing import Any

from dbaccessor import errors
from dbaccessor.backup import streaming
from dbaccessor.backup.archive import Manifest
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.client.connectors import MemberConnector
from dbaccessor.conf import FILE_NAME, ControllerConf
from dbaccessor.dqlite import native
from dbaccessor.dqlite.node_guards import Watch
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.dqlite.roles.manager import RoleManager
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.dqlite.workarounds.snapshot_writing import SnapshotWriting
from dbaccessor.dqlite.workarounds.wal_watch import WalWatch
from dbaccessor.member import forks, guard_choice, watchdog
from dbaccessor.member.address_watch import AddressWatch
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.commands import Commands
from dbaccessor.member.commit_barrier import CommitBarrier
from dbaccessor.member.database_sizes import DatabaseSizes
from dbaccessor.member.executor import Executor
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.leader import local_leader
from dbaccessor.member.leader.change_gate import ChangeGate
from dbaccessor.member.leader.duties import LeaderDuties
from dbaccessor.member.leader.local_leader import LocalLeader
from dbaccessor.member.leader.membership import Membership
from dbaccessor.member.monitor import Monitor
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.policy import actions, decide
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.records import MemberRecords
from dbaccessor.member.reporting import status_document
from dbaccessor.member.reporting.charm_hooks import CharmHooks
from dbaccessor.member.reporting.metrics import Metrics
from dbaccessor.member.roster import Roster
from dbaccessor.member.waits import Departure, Problems, StatusRecord
from dbaccessor.network.handshake import Hello, MembershipRequest, Outcome
from dbaccessor.network.raft_terms import Terms
from dbaccessor.network.tls import cert_files
from dbaccessor.state import directory_lock
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import Identity
from dbaccessor.state.start_permit import StartPermit
from dbaccessor.state.store import Store
from dbaccessor.status import Status, Workers
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_TICK_SECONDS = 0.25
_CONF_SECONDS = 2.0
_RETRY_SECONDS = 1.0


class Worker:
    """Owns the Dqlite node of one state directory. Create this object on the event loop on which it will run.

    `application` is the version of the program that embeds this package. Each controller writes its version into the
    database, where the others read it. The attribute `databases` holds the cluster's databases, and `commands` carries
    out what operators and the service manager want. For `start_permit` see `dbaccessor.state.start_permit`.
    `request_hook` asks the charm to run a hook. `workers` returns the state of the program's own workers.
    """

    def __init__(
        self,
        state_dir: Path,
        application: int = 0,
        start_permit: Path | None = None,
        request_hook: Callable[[], None] | None = None,
        workers: Callable[[], Workers] = Workers,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._conf_due = self._retry_at = 0.0
        self._wake = wake = asyncio.Event()  # Makes the worker decide at once.
        self._store = store = Store(state_dir)
        self._departure = departure = Departure()
        self._status_record = status_record = StatusRecord(state_dir)
        gate = ChangeGate(lambda: local_leader.connect(self._node))
        raft_guards = guard_choice.choose(store.data_dir, gate.is_changing)
        self._node = node = NodeManager(store.data_dir, raft_guards)
        self.metrics = metrics = Metrics(lambda: self.database_sizes.known.values())
        disk = Disk(state_dir)
        view = self._cluster_view

        # The other controllers.
        self._advertisement = advertisement = Advertisement(
            self._on_request,
            self._on_call,
            wake.set,
            state_dir / cert_files.DIRECTORY,
            terms=lambda: node.terms,
            data_dir=store.data_dir,
            on_refused=metrics.refused,
            raft_guards=raft_guards,
        )
        dialer = advertisement.dialer
        drain = advertisement.proxy.drain
        self._peers = peers = PeerWatch(dialer, advertisement.targets, wake.set)
        self._roster = roster = Roster(state_dir / FILE_NAME, KnownMembers(store), advertisement)
        self._addresses = AddressWatch(roster=roster, advertisement=advertisement, peers=peers, cluster_view=view)

        # The databases.
        self._connector = connector = MemberConnector(dialer, lambda: node.local, lambda: node.terms)
        self._confirmer = AsyncLeaderCheck(connector, metrics.confirmed)
        self.databases = Databases(
            connector,
            self._confirmer,
            metrics.databases,
            application,
            epoch=lambda: advertisement.identity and advertisement.identity.epoch,
        )
        self.database_sizes: DatabaseSizes = DatabaseSizes(
            connector=connector, cluster_view=view, commit_index=node.commit_index
        )
        database = self.databases.database(CONTROLLER)
        self._records = records = MemberRecords(
            database=database,
            roster=roster,
            data_dir=store.data_dir,
            departure=departure,
            application=application,
            cluster_view=view,
            on_announced=wake.set,
            commit_index=node.commit_index,
        )

        # What a leader does.
        leader = LocalLeader(
            node=node, peers=peers, dialer=dialer, roster=roster, departure=departure, cluster_view=view, drain=drain
        )
        roles = RoleManager(leader, gate.assign)
        self._membership = Membership(leader, gate, roles, roster, database)
        duties = LeaderDuties(self._membership, roster, connector, disk, view)

        # The steps of the loop, and the commands between them.
        self._monitor = monitor = Monitor(
            store=store,
            disk=disk,
            roster=roster,
            advertisement=advertisement,
            node=node,
            peers=peers,
            roles=roles,
            departure=departure,
            database_sizes=self.database_sizes,
            start_permit=StartPermit(start_permit, store.data_dir),
            cluster_view=view,
            workers=workers,
        )
        self._executor = Executor(
            store=store,
            disk=disk,
            roster=roster,
            advertisement=advertisement,
            node=node,
            monitor=monitor,
            commit_barrier=CommitBarrier(dialer, peers, view, store.data_dir),
            records=records,
            status_record=status_record,
            departure=departure,
        )
        self.commands = commands = Commands(
            store=store,
            roster=roster,
            advertisement=advertisement,
            drain=drain,
            node=node,
            peers=peers,
            connector=connector,
            databases=self.databases,
            monitor=monitor,
            executor=self._executor,
            status_record=status_record,
            departure=departure,
            wake=wake,
        )
        hand_over = functools.partial(commands.transfer_leadership, is_urgent=True)
        guards = native.load().guards
        wal = WalWatch(guards, node.leads, hand_over, commands.restart_node, metrics.relieved)

        # What others are told.
        self._document = status_document.StatusDocument(
            roster=roster,
            dialer=dialer,
            node=node,
            disk=disk,
            wal=wal,
            database_sizes=self.database_sizes,
            drain=drain,
            status_record=status_record,
            cluster_view=view,
            workers=workers,
        )
        self.charm_hooks = CharmHooks(
            store=store,
            disk=disk,
            roster=roster,
            records=records,
            cluster_view=view,
            status=self._document.build,
            notify=request_hook or (lambda: None),
            has_charm=request_hook is not None,
        )
        snapshots = SnapshotWriting(store.data_dir, node.pace_snapshots)
        loops: tuple[Watch, ...] = *guards.watches(node.ask), watchdog.Watchdog(lambda: node.local)
        parts: tuple[Watch, ...] = (peers, self._addresses, roles, records, duties, self.charm_hooks, wal, snapshots)
        self._beside = (*parts, self.database_sizes, *loops)

    async def run(self) -> None:
        """Run the node until cancelled. Raises only errors that need an operator or a new process."""
        advertisement = self._advertisement
        node_paths = (self._store.state_dir / directory_lock.LOCK, self._store.data_dir)
        with forks.withholding(lambda: forks.NodeResources(node_paths, advertisement.dialer.book.port)):
            self._monitor.load()
            advertisement.proxy.start()
            try:
                async with asyncio.TaskGroup() as group:
                    for part in self._beside:
                        group.create_task(part.run())
                    await self._keep_deciding()
            finally:
                self.databases.close()
                self._confirmer.close()
                advertisement.raft_dialer.stop()
                await self._node.stop()
                await advertisement.proxy.stop()

    def _cluster_view(self) -> ClusterView:
        advertisement = self._advertisement
        role = self._roster.known.members.role
        # The other members hear of a new leader within one heartbeat.
        outdated = self._peers.asked_before(self._node.leader_since + advertisement.dialer.timing.heartbeat_seconds)
        answers = {i: answer for i, answer in self._peers.answers().items() if not advertisement.is_foreign(answer)}
        last = self._peers.last_answers()
        absences = self._peers.absences()
        facts = advertisement.proxy.facts
        unsettled = self._peers.unsettled(self._node.leader_since)
        return ClusterView(
            advertisement.identity, self._node.probe, answers, role, facts, outdated, last, absences, unsettled
        )

    async def _poll(self) -> ClusterView:
        cluster_view = await self._monitor.poll()
        self._status_record.record_leader(cluster_view.leader)
        return cluster_view

    def _problems(self, restart: str | None = None) -> Problems:
        problems = self._monitor.problems()
        addresses = self._addresses.waits()
        return dataclasses.replace(problems, registry=self._records.problem, restart=restart, addresses=addresses)

    async def _keep_deciding(self) -> None:
        wake = self._wake
        while True:
            wake.clear()
            async with self.commands.acting:
                if self.commands.failure is not None:
                    raise self.commands.failure
                if not self._departure.stopping:
                    await self._step_guarded()
            await ticks.next_tick(_TICK_SECONDS, wake)

    async def _step_guarded(self) -> None:
        """Do one step. After an error of the disk or the network, show the error in the status, and try again later."""
        waiting = self._loop.time() < self._retry_at
        try:
            if waiting:
                await self._poll()
            else:
                await self._step()
        except (errors.DbAccessorError, OSError, TimeoutError) as error:
            if not waiting:  # Only a failed step postpones the retry; a failed `poll` does not.
                self._retry_at = self._loop.time() + _RETRY_SECONDS
            record = self._status_record
            sentence = f"{record.state}: {str(error) or type(error).__name__}"
            # Show the known problems too: one of them, such as a full disk, may be the cause.
            retry = ("retry", sentence, f"it is tried again every {_RETRY_SECONDS:g} s")
            record.show([*self._problems().waits(), retry])

    async def _step(self) -> None:
        if not self._node.running and self._store.journal() is not None:
            self._executor.complete_change()
        self._read_conf()
        await self._advertisement.listen()
        cluster_view = await self._poll()
        if self._departure.leaving:
            return
        if (mistaken := self._addresses.wrong_id() or self._addresses.second_process()) is not None:
            if self._node.running:
                log.error("%s; the node stops", mistaken.reason)
                await self._executor.stop_node()
            self._status_record.decided(mistaken, self._problems(), leader=False, running=False, announced=False)
            return
        view = self._monitor.view(cluster_view, self._executor.damage)
        kept_from_restart = None
        if (why := self._monitor.restart_reason) and not self._advertisement.unreachable:
            if problem := decide.restart_problem(view):
                kept_from_restart = f"{why}; the node cannot restart: {problem}"
            else:
                reason = f"{why}; the node restarts from its log"
                log.warning("%s", reason)
                self._status_record.set_state("starting", reason)
                await self._executor.stop_node()
                self._wake.set()
                return
        action = decide.decide(view)
        self._status_record.decided(
            action,
            self._problems(kept_from_restart),
            leader=bool(cluster_view.leader),
            running=self._node.running,
            announced=self._records.announced,
        )
        if isinstance(action, actions.Wait | actions.Serve):
            return
        if self._advertisement.unreachable and not isinstance(action, actions.PutAside | actions.Supersede):
            return
        log.info("%s: %s", type(action).__name__.lower(), action.reason)
        with self.metrics.action(type(action).__name__):
            await self._executor.execute(action)
        self._monitor.publish()
        self._wake.set()

    def _read_conf(self) -> None:
        """Read the configuration file if a read is due. If the file has changed, use the new configuration."""
        if (now := self._loop.time()) >= self._conf_due:
            self._conf_due = now + _CONF_SECONDS
            if self._roster.read_conf():
                self._peers.ask_now()
            size_limits.max_value_mib = None if self.conf is None else self.conf.max_value_mib
            native.load().guards.apply_limits()

    def _on_call(self, hello: Hello) -> None:
        self._peers.record_call(hello)

    async def _on_request(self, request: MembershipRequest) -> Outcome:
        """Carry out a membership request on the worker's loop. The proxy calls this on its own loop."""
        future = asyncio.run_coroutine_threadsafe(self._membership.handle(request), self._loop)
        return await asyncio.wrap_future(future)

    def nudge(self) -> None:
        """Read the configuration file now. Any thread may call this."""
        self._conf_due = 0.0
        self._loop.call_soon_threadsafe(self._wake.set)

    async def survey(self) -> ClusterView:
        """Ask all other controllers now, and return how the cluster looks."""
        await self._peers.round()
        return self._cluster_view()

    def backup(
        self, wanted: Sequence[str], listed: Collection[str], version: str, dqlite_version: str
    ) -> AsyncIterator[bytes]:
        """Stream an archive of the `wanted` databases. `listed` names all the cluster's databases. Raises NotReady."""
        identity = self.identity
        if identity is None:
            raise errors.NotReady("this controller is in no cluster")
        manifest = Manifest(
            made=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
            version=version,
            dqlite_version=dqlite_version,
            controller_id=identity.controller_id,
            cluster_uuid=identity.cluster_uuid,
            epoch=identity.epoch,
            port=self._advertisement.dialer.book.port,
        )
        dialer = self._advertisement.dialer
        data_dir = self._store.data_dir
        return streaming.stream(self._connector, dialer, data_dir, wanted, listed, manifest)

    @property
    def conf(self) -> ControllerConf | None:
        return self._roster.conf

    @property
    def view(self) -> ClusterView:
        return self._cluster_view()

    @property
    def advertisement(self) -> Advertisement:
        return self._advertisement

    @property
    def identity(self) -> Identity | None:
        return self._advertisement.identity

    @property
    def id_in_cluster(self) -> str | None:
        return self._addresses.id_in_cluster()

    @property
    def members(self) -> tuple[Member, ...]:
        return self._cluster_view().members

    @property
    def is_member(self) -> bool:
        """Return whether this node is a member of its cluster, as far as it knows."""
        current = self.identity
        member = current is not None and current.state == "member" and current.superseded is None
        return member and not self._cluster_view().removed

    @property
    def state(self) -> str:
        """Return the state that the status document names: "serving" when the databases can be used."""
        return self._status_record.state

    @property
    def stuck(self) -> bool:
        """Return whether a call into libdqlite hangs. If so, the program should exit without waiting for it."""
        return self._node.stuck

    def running_node(self) -> tuple[Identity, Terms] | None:
        """Return the identity that the node has started with, and its terms. None while it does not run."""
        node = self._node
        return (node.identity, node.terms) if node.running and node.identity and node.terms else None

    def status(self) -> Status:
        """Return the worker's part of the status document (docs/reference/control-socket.md).

        Call it on the worker's loop.
        """
        return self._document.build()

    def report(self) -> dict[str, Any]:
        """Return the worker's part of an engine report. Call this on the worker's loop."""
        databases = {name: counts.report() for name, counts in sorted(self.metrics.databases.items())}
        return status_document.engine_report(self.status(), databases)
