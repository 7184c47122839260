"""Flow 1, hop 5 to 6: the worker that owns this controller's Dqlite node. It looks, decides, acts, and looks again.

One loop makes all changes to the node. It reads controller.conf, looks (`dbaccessor.member.sharedstate`), asks `decide`
(`dbaccessor.policy.decide`), and carries out the one Action that `decide` returns (`dbaccessor.member.executor`).
Commands from outside run between two steps of the loop (`dbaccessor.member.commands`).

Other tasks run at the same time, and stop the node only through a command. They poll the other controllers, keep
records about members, do the leader's duties, report news to the charm, and watch the write-ahead log. Dqlite's role
manager runs among them. The proxy has its own thread.

To end the worker, call `commands.stop`, and then cancel `run`.
"""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import logging
from collections.abc import AsyncIterator, Collection, Sequence
from pathlib import Path
from typing import Any

from dbaccessor import errors, ticks
from dbaccessor.backup import backupstream
from dbaccessor.backup.archive import Manifest
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft.snapshotwriting import SnapshotWriting
from dbaccessor.member import forks, statusdocument
from dbaccessor.member.charmhooks import CharmHooks
from dbaccessor.member.commands import Commands
from dbaccessor.member.executor import Executor
from dbaccessor.member.leader.duties import LeaderDuties
from dbaccessor.member.leader.membership import Membership
from dbaccessor.member.memberrecords import MemberRecords
from dbaccessor.member.sharedstate import SharedState
from dbaccessor.member.walwatch import WalWatch
from dbaccessor.network.preamble import MembershipRequest, Outcome
from dbaccessor.policy import actions, decide
from dbaccessor.state import directorylock
from dbaccessor.state.identity import Identity

log = logging.getLogger(__name__)

_TICK_SECONDS = 0.25
_CONF_SECONDS = 2.0
_RETRY_SECONDS = 1.0


class Worker:
    """Owns the Dqlite node of one state directory. Create this object on the event loop on which it will run.

    `application` is the version of the program that embeds this package. Each controller writes its version into the
    database, where the others read it. The attribute `databases` holds the cluster's databases, and `commands` carries
    out what operators and the service manager want. For `start_permit` see `dbaccessor.state.startpermit`.
    """

    def __init__(self, state_dir: Path, application: int = 0, start_permit: Path | None = None) -> None:
        self._loop = asyncio.get_running_loop()
        self._shared = shared = SharedState(state_dir, application, self._on_request, start_permit)
        self._executor = Executor(shared)
        self.commands = Commands(shared, self._executor)
        self._membership = Membership(shared)
        self.charm_hooks = CharmHooks(shared)
        self._beside = (
            shared.peers,
            shared.roles,
            MemberRecords(shared),
            LeaderDuties(shared, self._membership),
            self.charm_hooks,
            WalWatch(shared, self.commands),
            SnapshotWriting(shared.store.data_dir),
        )
        self.databases, self.metrics = shared.databases, shared.metrics
        self._own_paths = (state_dir / directorylock.LOCK, shared.store.data_dir)
        self._conf_due = self._retry_at = 0.0

    async def run(self) -> None:
        """Run the node until cancelled. Raises only errors that need an operator or a new process."""
        shared = self._shared
        with forks.withholding(lambda: forks.Possessions(self._own_paths, shared.dialer.book.port)):
            shared.load()
            shared.proxy.start()
            try:
                async with asyncio.TaskGroup() as group:
                    for part in self._beside:
                        group.create_task(part.run())
                    await self._keep_deciding()
            finally:
                await shared.close()

    async def _keep_deciding(self) -> None:
        wake = self._shared.wake
        while True:
            wake.clear()
            async with self.commands.acting:
                if self.commands.failure is not None:
                    raise self.commands.failure
                if not self._shared.stopping:
                    await self._step_guarded()
            await ticks.following_tick(_TICK_SECONDS, wake)

    async def _step_guarded(self) -> None:
        """Do one step. After an error of the disk or the network, show the error in the status, and try again later."""
        waiting = self._loop.time() < self._retry_at
        try:
            if waiting:
                await self._shared.look()
            else:
                await self._step()
        except (errors.DbAccessorError, OSError, TimeoutError) as error:
            if not waiting:  # Only a failed step postpones the retry; a failed `look` does not.
                self._retry_at = self._loop.time() + _RETRY_SECONDS
            record = self._shared.status_record
            sentence = f"{record.state}: {str(error) or type(error).__name__}"
            # Show the known problems too: one of them, such as a full disk, may be the cause.
            retry = ("retry", sentence, f"it is tried again every {_RETRY_SECONDS:g} s")
            record.show([*self._shared.problems().waits(), retry])

    async def _step(self) -> None:
        shared = self._shared
        if not shared.own.running and shared.store.journal() is not None:
            self._executor.complete_change()
        self._read_conf()
        await shared.presence.listen()
        cluster_view = await shared.look()
        if shared.leaving:
            return
        view, kept_from_restart = shared.view(cluster_view), ""
        if shared.own.deposed and not shared.presence.unreachable:
            # Restart the node if possible: its databases may hold a transaction that raft has dropped
            # (docs/reference/libdqlite-wal.md).
            kept_from_restart = decide.restart_problem(view)
            if not kept_from_restart:
                reason = "this node has lost the leadership or its leader; it restarts from its log"
                log.warning("%s", reason)
                shared.status_record.set_state("starting", reason)
                await self._executor.stop_node()
                shared.wake.set()
                return
        action = decide.decide(view)
        shared.status_record.decided(
            action,
            dataclasses.replace(shared.problems(), restart=kept_from_restart),
            leader=bool(cluster_view.leader),
            running=shared.own.running,
            announced=shared.announced,
        )
        if isinstance(action, actions.Wait | actions.Serve):
            return
        if shared.presence.unreachable and not isinstance(action, actions.PutAside | actions.Supersede):
            return
        log.info("%s: %s", type(action).__name__.lower(), action.reason)
        with self.metrics.action(type(action).__name__):
            await self._executor.carry_out(action)
        shared.publish()
        shared.wake.set()

    def _read_conf(self) -> None:
        """Read the configuration file if a read is due. If the file has changed, use the new configuration."""
        shared, now = self._shared, self._loop.time()
        if now < self._conf_due:
            return
        self._conf_due = now + _CONF_SECONDS
        if not shared.reader.read():
            return
        if shared.reader.problem is not None:
            log.error("%s", shared.reader.problem)
        conf = shared.conf
        if conf is None:
            return
        log.info("configuration generation %d: %s", conf.generation, conf.db_bind_addresses)
        earlier = shared.known.members.addresses
        shared.known.save(generation=conf.generation, addresses={**earlier, **conf.db_bind_addresses})
        shared.update_addresses()
        shared.peers.ask_now()

    async def _on_request(self, request: MembershipRequest) -> Outcome:
        """Carry out a membership request on the worker's loop. The proxy calls this on its own loop."""
        future = asyncio.run_coroutine_threadsafe(self._membership.handle(request), self._loop)
        return await asyncio.wrap_future(future)

    def nudge(self) -> None:
        """Read the configuration file now. Any thread may call this."""
        self._conf_due = 0.0
        self._loop.call_soon_threadsafe(self._shared.wake.set)

    def backup(
        self, wanted: Sequence[str], listed: Collection[str], version: str, dqlite_version: str
    ) -> AsyncIterator[bytes]:
        """Stream an archive of the `wanted` databases. `listed` names all the cluster's databases. Raises NotReady."""
        identity, shared = self.identity, self._shared
        if identity is None:
            raise errors.NotReady("this controller is in no cluster")
        manifest = Manifest(
            made=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
            version=version,
            dqlite_version=dqlite_version,
            controller_id=identity.controller_id,
            cluster_uuid=identity.cluster_uuid,
            epoch=identity.epoch,
        )
        return backupstream.stream(shared.connector, shared.dialer, shared.store.data_dir, wanted, listed, manifest)

    @property
    def conf(self) -> ControllerConf | None:
        return self._shared.conf

    @property
    def identity(self) -> Identity | None:
        return self._shared.identity

    @property
    def is_member(self) -> bool:
        """Return whether this node is a member of its cluster, as far as it knows."""
        now = self.identity
        member = now is not None and now.state == "member" and now.superseded is None
        return member and not self._shared.cluster_view().removed

    @property
    def state(self) -> str:
        """Return the state that the status document names: "serving" when the databases can be used."""
        return self._shared.status_record.state

    @property
    def stuck(self) -> bool:
        """Return whether a call into libdqlite hangs. If so, the program should exit without waiting for it."""
        return self._shared.own.stuck

    def status(self) -> dict[str, Any]:
        """Return the worker's part of the status document (docs/reference/status.md). Call it on the worker's loop."""
        return statusdocument.of(self._shared)

    def report(self) -> dict[str, Any]:
        """Return the worker's part of an engine report. Call this on the worker's loop."""
        databases = {name: counts.report() for name, counts in sorted(self.metrics.databases.items())}
        return statusdocument.engine_report(self.status(), databases)
