"""Executes the Action that `decide` returns, such as making this node the only member.

An Action changes the node, its data or its identity.

If a crash, a full disk or an unresponsive leader interrupts an Action, the worker later resumes from the files on disk.
For a multi-step change, these include a journal (`dbaccessor.state.disk_changes`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from dbaccessor import errors
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite import node as dqlite_node
from dbaccessor.dqlite import node_dir
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.workarounds import data_copy, new_term
from dbaccessor.member import epoch_inquiry, lost_writes
from dbaccessor.member.commit_barrier import CommitBarrier
from dbaccessor.member.monitor import Monitor
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.policy import actions, tentative_epoch
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.member.records import MemberRecords
from dbaccessor.member.roster import Roster
from dbaccessor.member.waits import Departure, StatusRecord
from dbaccessor.network.dial import Dialer, RefusedByPeer
from dbaccessor.network.handshake import MembershipRequest
from dbaccessor.problems.catalogue import Code
from dbaccessor.state import commit_record, disk_changes
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import Epoch, Identity, Tentative
from dbaccessor.state.store import Store

log = logging.getLogger(__name__)

# Some changes can be completed only by a new process. Wait this long before exiting, so that the status can show why.
_NEW_PROCESS_SECONDS = 10.0
_INTERRUPTED = "an interrupted change on disk could not be completed"


@dataclass(kw_only=True)
class Executor:
    """Applies each Action to the local node and its state directory.

    `damage` is why libdqlite refused to start the node on its data, or "" if it has not refused.
    """

    store: Store
    disk: Disk
    roster: Roster
    advertisement: Advertisement
    dialer: Dialer
    proxy: Proxy
    raft_dialer: RaftDialer
    node: NodeManager
    monitor: Monitor
    commit_barrier: CommitBarrier
    records: MemberRecords
    status_record: StatusRecord
    departure: Departure

    def __post_init__(self) -> None:
        self.damage = ""
        # Why libdqlite refused to start the node while the disk was full, or "". This does not count as damaged data.
        self._full_disk_error = ""
        # The error that prevents this process from completing an interrupted change, or "". If set, exit at `_ends_at`.
        self._fatal_error = ""
        self._ends_at = 0.0
        self._has_started = False
        self._inquiry_wait: actions.Wait | None = None  # Why the last inquiry was inconclusive.

    def complete_change(self) -> None:
        """Complete or undo an interrupted change on disk, which would make the data appear to be another node's.

        Raises NotReady on failure. If only a new process can retry, raises RuntimeError after a few seconds.
        """
        loop = asyncio.get_running_loop()
        if not self._fatal_error:
            try:
                log.warning("%s", disk_changes.finish(self.store))
                return
            except errors.Refused as error:
                # libdqlite now keeps the directory locked, so this process has to exit. Pause first, so that an
                # operator can read the reason, and the service manager does not restart the process in a tight loop.
                self._fatal_error = str(error)
                self._ends_at = loop.time() + _NEW_PROCESS_SECONDS
            except (errors.DbAccessorError, OSError) as error:
                raise errors.NotReady(f"{_INTERRUPTED}: {str(error) or type(error).__name__}") from error
            finally:
                self.monitor.load()
        if loop.time() < self._ends_at:
            raise errors.NotReady(
                f"{_INTERRUPTED}: {self._fatal_error}; this process will exit shortly, and the next one will retry"
            )
        raise RuntimeError(f"{_INTERRUPTED}: {self._fatal_error}; restart the process to retry")

    @property
    def _conf(self) -> ControllerConf:
        conf = self.roster.conf
        assert conf is not None, "decide acts only with a configuration"
        return conf

    async def execute(self, action: actions.Action) -> None:
        """Execute the Action. If this raises DbAccessorError, OSError or TimeoutError, the worker decides again."""
        match action:
            case actions.Bootstrap():
                await self._bootstrap(action)
            case actions.Inquire():
                await self._inquire()
            case actions.Start():
                self.status_record.set_state("starting", action.reason)
                await self._start_node()
            case actions.Join():
                await self._join(action)
            case actions.Forget():
                await self.commit_barrier.require(action.leader)
                self._forget_identity()
            case actions.Supersede():
                await self._supersede(action.epoch)
            case actions.PutAside():
                await self._put_aside(action)
            case actions.Reconfigure():
                await self.become_single_member(action)

    async def _put_aside(self, action: actions.PutAside) -> None:
        await self.stop_node()
        if self.store.has_files():
            self.store.require_replaceable_data()
        if action.leader:
            await self.commit_barrier.require(action.leader)
            leader = next((a for a in self.monitor.cluster_view().answers.values() if a.name == action.leader), None)
            if await lost_writes.exist(self.store, self.monitor.identity, self.dialer, leader):
                log.error("%s lacks acknowledged writes that this member has", action.leader)
                await _finish_in_thread(self.store.mark_lost_writes)
        aside_dir = await _finish_in_thread(self.store.put_aside, action.reason)
        self._forget_identity()
        log.warning("data put aside in %s: %s", aside_dir, action.reason)

    async def _inquire(self) -> None:
        identity = self.monitor.identity
        assert identity is not None
        wait = self._inquiry_wait or actions.Wait(tentative_epoch.TOPIC, Code.RESTORE_ASKING())
        self.status_record.record_decision(wait, self.monitor.problems(), leader=False, running=False, announced=False)
        verdict = await epoch_inquiry.ask(
            advertisement=self.advertisement,
            dialer=self.dialer,
            conf=self._conf,
            identity=identity,
            departure=self.departure,
        )
        match verdict:
            case tentative_epoch.Announce():
                log.info("announcing epoch %s: %s", identity.epoch, verdict.reason)
                announced_identity = msgspec.structs.replace(identity, tentative=None)
                self.store.save_identity(announced_identity)
                self.monitor.set_identity(announced_identity)
            case tentative_epoch.Withdraw():
                log.error("%s", tentative_epoch.withdrawn(verdict.reason).problem)
                withdrawn_identity = msgspec.structs.replace(identity, tentative=Tentative(objection=verdict.reason))
                self.monitor.set_identity(withdrawn_identity)  # First, so that it applies even if the disk is full.
                self.store.save_identity(withdrawn_identity)
            case actions.Wait():
                self._inquiry_wait = verdict
                raise errors.NotReady(str(verdict.problem))
            case _:
                await self.execute(verdict)

    async def _bootstrap(self, action: actions.Bootstrap) -> None:
        conf = self._conf
        self.status_record.set_state("bootstrapping", action.reason)
        try:
            identity = await _finish_in_thread(
                disk_changes.bootstrap,
                self.store,
                cluster_uuid=conf.cluster_uuid,
                controller_id=conf.controller_id,
            )
        except OSError:
            # The identity may have been written despite the error. Use it, or the data would appear to have no owner.
            self.monitor.set_identity(self.store.identity())
            raise
        self.records.bootstrapped(conf.generation)
        self.monitor.set_identity(identity)

    async def _join(self, action: actions.Join) -> None:
        conf = self._conf
        self.status_record.set_state("joining", action.reason)
        needs_data = action.anew or not node_dir.has_data(self.store.data_dir)
        if needs_data:
            self.store.require_replaceable_data()
        identity = self.monitor.identity or await self._new_identity(conf, action.leader)
        if action.anew:
            await self.stop_node()
            await self.commit_barrier.require(action.leader)
        if not self.node.running:
            if needs_data:
                identity = await self._copy_data(action.leader, identity)
            await self._start_node()
        request = MembershipRequest(
            operation="join",
            controller_id=identity.controller_id,
            dqlite_id=identity.dqlite_id,
            name=identity.name,
            address=conf.local_address or "",
            generation=conf.generation,
        )
        outcome = await self.dialer.membership(action.leader, request, self.dialer.timing.join_seconds)
        if not outcome.done:
            raise errors.NotReady(f"{action.leader} reports: {outcome.reason}")
        log.info("joined: %s", outcome.reason)
        member = msgspec.structs.replace(identity, state="member")
        self.store.save_identity(member)
        self.monitor.set_identity(member)

    async def _copy_data(self, leader: str, identity: Identity) -> Identity:
        """Replace this node's data with a copy of the leader's, and return the node's identity.

        If the leader has little data, nothing is copied, because libdqlite can send it. The old data is kept until the
        copy has been verified. The node then gets a new Dqlite id, because the leader would expect the old log under
        the old id.
        """
        store = self.store

        def show(copied_bytes: int, total_bytes: int) -> None:
            if self.departure.stopping:
                raise errors.NotReady("this member was asked to stop")
            self.status_record.set_state(
                "joining", f"copying {leader}'s data: {copied_bytes >> 20} of {total_bytes >> 20} MiB"
            )

        staging = await _finish_in_thread(store.make_staging)
        try:
            reader, writer = await self.dialer.open_stream(leader, "copy")
            try:
                if not await data_copy.fetch(reader, staging, show, min_bytes=data_copy.MIN_BYTES):
                    return identity
            finally:
                writer.transport.abort()
            last_entry = await _finish_in_thread(disk_log.cut, staging)
            new_identity = msgspec.structs.replace(identity, dqlite_id=dqlite_node.new_id(), state="joining")
            identity = await _finish_in_thread(store.replace_with_staging, new_identity)
            self.monitor.set_identity(identity)
            log.info("copied %s's data up to index %d", leader, last_entry.index)
            return identity
        except RefusedByPeer as error:
            log.info("the leader's data was not copied: %s", error)
            return identity
        finally:
            await _finish_in_thread(store.delete_staging)

    async def _new_identity(self, conf: ControllerConf, leader: str) -> Identity:
        """Create an empty data directory, and an identity in the epoch of the nodes that follow `leader`."""
        answers = self.monitor.cluster_view().answers.values()
        epochs = [a.epoch for a in answers if a.leader == leader and a.epoch is not None]
        if not epochs:
            raise errors.NotReady(f"no {conf.noun} is following {leader} any more")
        dqlite_id = dqlite_node.new_id()
        identity = Identity(
            cluster_uuid=conf.cluster_uuid,
            controller_id=conf.controller_id,
            dqlite_id=dqlite_id,
            epoch=max(epochs, key=lambda e: e.number),
            fingerprint=await _finish_in_thread(self.store.make_data_dir, dqlite_id),
        )
        self.store.save_identity(identity)
        self.monitor.set_identity(identity)
        return identity

    async def _supersede(self, epoch: Epoch) -> None:
        """Record that `epoch` has replaced this node's epoch. Stop the node even if the record cannot be saved."""
        identity = self.monitor.identity
        assert identity is not None
        superseded_identity = msgspec.structs.replace(identity, superseded=epoch)
        try:
            self.store.save_identity(superseded_identity)
        finally:
            self.monitor.set_identity(superseded_identity)
            await self.proxy.drop_connections()
            await self.stop_node()

    async def become_single_member(self, action: actions.Reconfigure) -> None:
        """Make this node the only member, in a new epoch. Raises RuntimeError if only a new process can continue."""
        identity = self.monitor.identity
        assert identity is not None
        self.status_record.set_state("reconfiguring", action.reason)
        log.warning("this node is becoming the only member: %s", action.reason)
        await self.stop_node()
        await self.proxy.drop_connections()
        # Save the members in case an earlier save failed, because `disk_changes.become_single_member` reads them from
        # disk.
        self.roster.known.save()
        try:
            await _finish_in_thread(
                disk_changes.become_single_member, self.store, identity, action.dropping, action.new_id
            )
        except (errors.DbAccessorError, OSError) as error:
            if self.store.identity() != identity:
                raise RuntimeError(
                    f"the change to a single member stopped partway; a new process must complete it: {error}"
                ) from error
            if isinstance(error, errors.Refused):
                self.damage = str(error)
            raise
        finally:
            self.monitor.set_identity(self.store.identity())
        self.roster.known.load()
        await self._start_node()

    async def _start_node(self) -> None:
        identity = self.monitor.identity
        assert identity is not None
        if self.store.journal() is not None:
            raise errors.NotReady(f"{_INTERRUPTED}; see the log for the cause")
        if self.disk.failure is not None and not self.disk.is_retry_due:
            raise errors.NotReady(self.disk.problem or self.disk.failure)
        if self._full_disk_error:
            self._require_disk_space()
        self.records.announce_again()
        latency_ms = self._conf.network_latency_ms
        self.advertisement.use_latency(latency_ms)
        committed = await asyncio.to_thread(commit_record.read, self.store.state_dir, identity)
        if problem := await self.commit_barrier.log_problem(identity, committed.index):
            self.damage = problem
            raise errors.Refused(problem)
        try:
            if missing := self.store.missing_entries():
                raise errors.Refused(missing)
            await self.node.start(identity, latency_ms, self.raft_dialer.connect, committed)
            self.damage = self._full_disk_error = ""
            self.disk.record_start()
            await self._skip_terms()
        except dqlite_node.WriteFailed as error:
            self.disk.record_failure(str(error))
            raise
        except errors.Refused as error:
            self._full_disk_error = str(error)
            self._require_disk_space()
            self.damage = str(error)
            raise
        finally:
            self.monitor.publish()

    async def _skip_terms(self) -> None:
        """Move the node to a new term if this is its first start in this process and no other node is running.

        See `new_term.skip_terms` for the reason. Later starts must not do this, because a node in a newer term deposes
        the leader.
        """
        is_first_start = not self._has_started
        self._has_started = True
        is_alone = not any(answer.running for answer in self.monitor.cluster_view().answers.values())
        if self.node.local is not None and is_first_start and is_alone:
            await new_term.skip_terms(self.node.local, self.dialer.timing)

    def _require_disk_space(self) -> None:
        """Raise NotReady while the disk is too full to retry a start: libdqlite leaks descriptors at each failure."""
        self.disk.poll()
        if self.disk.problem:
            raise errors.NotReady(f"{self._full_disk_error}; {self.disk.problem}")
        self._full_disk_error = ""

    def _forget_identity(self) -> None:
        self.store.forget_identity(self._conf.cluster_uuid)
        self.roster.known.load()
        self.damage = self._full_disk_error = ""
        self.monitor.set_identity(None)

    async def stop_node(self) -> None:
        """Stop the node if it is running, leaving its data. Raises RuntimeError if only a new process can continue."""
        # Disable the dialer's retries: a stopping node waits for its connection attempts, which could take seconds.
        self.raft_dialer.stop()
        try:
            await self.node.stop()
        finally:
            self.raft_dialer.resume()
        self.monitor.publish()
        if self.node.stuck:
            raise RuntimeError(
                "the node did not stop, so its data cannot be changed safely: a new process must continue"
            )


async def _finish_in_thread[**P, T](change: Callable[P, T], *args: P.args, **options: P.kwargs) -> T:
    """Run a disk change in a thread. If cancelled, still wait for it, because a new worker may need the files."""
    task = asyncio.ensure_future(asyncio.to_thread(change, *args, **options))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(task, return_exceptions=True)
        raise
