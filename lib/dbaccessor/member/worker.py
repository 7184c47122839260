"""The worker that owns this controller's Dqlite node. It repeatedly observes, decides and acts.

A single loop makes all changes to the node. It reads controller.conf, observes the cluster
(`dbaccessor.member.monitor`), calls `decide` (`dbaccessor.member.policy.decide`), and executes the resulting Action
(`dbaccessor.member.executor`). External commands run between steps of the loop (`dbaccessor.member.commands`).

Other tasks run concurrently, and can stop the node only through a command. They poll the other controllers, maintain
the member records, perform the leader's duties, manage roles, notify the charm, and watch the write-ahead log. The
proxy has its own thread.

`dbaccessor.member.wiring` creates all these parts. To stop the worker, call `commands.stop`, and then cancel `run`.
"""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import logging
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from pathlib import Path
from typing import Any

from dbaccessor import errors
from dbaccessor.backup import streaming
from dbaccessor.backup.archive import Manifest
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite import native
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.member import forks, wiring
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.policy import actions, decide
from dbaccessor.member.reporting import status_document
from dbaccessor.member.waits import Problems
from dbaccessor.network.raft_terms import Terms
from dbaccessor.problems.catalogue import Code
from dbaccessor.state import directory_lock
from dbaccessor.state.identity import Identity
from dbaccessor.status import Status, Workers
from dbaccessor.support import exits, optional_tasks, ticks

log = logging.getLogger(__name__)

_TICK_SECONDS = 0.25
_CONF_SECONDS = 2.0
_RETRY_SECONDS = 1.0


class Worker:
    """Owns the Dqlite node of one state directory. Create this object on the event loop on which it will run.

    `application` is the version of the program that embeds this package. Each controller writes its version into the
    database, where the others read it. The attribute `databases` holds the cluster's databases, and `commands` runs
    commands from operators and the service manager. For `start_permit` see `dbaccessor.state.start_permit`.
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
        self.parts = wiring.Parts(
            state_dir, application=application, start_permit=start_permit, request_hook=request_hook, workers=workers
        )
        self.databases = self.parts.databases
        self.database_sizes = self.parts.database_sizes
        self.commands = self.parts.commands
        self.metrics = self.parts.metrics
        self.charm_hooks = self.parts.charm_hooks
        self._loop = asyncio.get_running_loop()
        self._conf_due = 0.0
        self._retry_at = 0.0
        self._failed_action: actions.Action | None = None

    async def run(self) -> None:
        """Run the node until cancelled. Raises only errors that need an operator or a new process."""
        parts = self.parts
        node_paths = (parts.store.state_dir / directory_lock.LOCK, parts.store.data_dir)
        with forks.release_in_children(lambda: forks.NodeResources(node_paths, parts.dialer.book.port)):
            parts.monitor.load()
            parts.proxy.start()
            try:
                async with asyncio.TaskGroup() as group:
                    for part in parts.background:
                        group.create_task(part.run())
                    for part in parts.optional:
                        group.create_task(optional_tasks.keep_running(part.run))
                    await self._keep_deciding()
            except Exception:
                exits.begin_stop(has_failed=True)
                raise
            finally:
                parts.databases.close()
                parts.leader_check.close()
                parts.raft_dialer.stop()
                await parts.node.stop()
                await parts.proxy.stop()

    async def _keep_deciding(self) -> None:
        parts = self.parts
        while True:
            parts.wake.clear()
            parts.proxy.thread.raise_if_failed()
            async with parts.commands.action_lock:
                if parts.commands.failure is not None:
                    raise parts.commands.failure
                if not parts.departure.stopping:
                    await self._step_guarded()
            await ticks.next_tick(_TICK_SECONDS, parts.wake)

    async def _step_guarded(self) -> None:
        """Run one step. After a disk or network error, report the error in the status and retry later."""
        is_backing_off = self._loop.time() < self._retry_at
        try:
            if is_backing_off:
                await self._poll()
            else:
                await self._step()
        except (errors.DbAccessorError, OSError, TimeoutError) as error:
            if not is_backing_off:  # Only a failed step postpones the retry; a failed `poll` does not.
                self._retry_at = self._loop.time() + _RETRY_SECONDS
            record = self.parts.status_record
            detail = str(error) or type(error).__name__
            retry = Code.STEP_FAILED(state=record.state, detail=detail, seconds=f"{_RETRY_SECONDS:g}")
            # Show the known problems too: one of them, such as a full disk, may be the cause.
            record.show([*self._problems().waits(), actions.Wait("retry", retry)])

    async def _step(self) -> None:
        """Observe, decide and act once."""
        parts = self.parts
        if not parts.node.running and parts.store.journal() is not None:
            parts.executor.complete_change()
        self._read_conf()
        await parts.listening.listen(parts.roster.conf)
        cluster_view = await self._poll()
        if parts.departure.leaving:
            return
        id_wait = parts.addresses.check_own_id() or parts.addresses.check_duplicate_process()
        if (wait := id_wait or parts.monitor.check_claim(cluster_view)) is not None:
            await self._keep_node_stopped(wait)
            return

        view = parts.monitor.view(cluster_view, parts.executor.damage)
        blocked_restart = None
        if (restart_reason := parts.monitor.restart_reason) and not parts.listening.unreachable:
            obstacle = decide.restart_problem(view)
            if not obstacle:
                await self._begin_restart(restart_reason)
                return
            blocked_restart = f"{restart_reason}; the node cannot restart: {obstacle}"

        action = decide.decide(view)
        parts.status_record.record_decision(
            action,
            self._problems(blocked_restart),
            leader=bool(cluster_view.leader),
            running=parts.node.running,
            announced=parts.records.announced,
        )
        await self._act(action)

    def _read_conf(self) -> None:
        """Read the configuration file if a read is due. If the file has changed, use the new configuration."""
        if (now := self._loop.time()) >= self._conf_due:
            self._conf_due = now + _CONF_SECONDS
            if self.parts.roster.read_conf():
                self.parts.peers.ask_now()
            size_limits.max_value_mib = None if self.conf is None else self.conf.max_value_mib
            native.load().guards.apply_limits()

    async def _poll(self) -> ClusterView:
        cluster_view = await self.parts.monitor.poll()
        self.parts.status_record.record_leader(cluster_view.leader)
        return cluster_view

    async def _keep_node_stopped(self, wait: actions.Wait) -> None:
        """Keep the node stopped, because its id or cluster is wrong, or another process is this member."""
        if self.parts.node.running:
            log.error("%s; stopping the node", wait.reason)
            await self.parts.executor.stop_node()
        self.parts.status_record.record_decision(wait, self._problems(), leader=False, running=False, announced=False)

    async def _begin_restart(self, cause: str) -> None:
        """Stop the node. The next step starts it again."""
        reason = f"{cause}; restarting the node from its log"
        log.warning("%s", reason)
        self.parts.status_record.set_state("starting", reason)
        await self.parts.executor.stop_node()
        self.parts.wake.set()

    async def _act(self, action: actions.Action) -> None:
        parts = self.parts
        if isinstance(action, actions.Wait | actions.Serve):
            return
        # If this member is unreachable, its peers may only appear silent, so the only safe actions stop the node.
        if parts.listening.unreachable and not isinstance(action, actions.PutAside | actions.Supersede):
            return
        level = logging.DEBUG if action == self._failed_action else logging.INFO
        log.log(level, "%s: %s", type(action).__name__.lower(), action.reason)
        self._failed_action = action
        with parts.metrics.action(type(action).__name__):
            await parts.executor.execute(action)
        self._failed_action = None
        parts.monitor.publish()
        parts.wake.set()

    def _problems(self, blocked_restart: str | None = None) -> Problems:
        return dataclasses.replace(
            self.parts.monitor.problems(),
            registry=self.parts.records.problem,
            restart=blocked_restart,
            addresses=self.parts.addresses.waits(),
        )

    # The remaining methods are for the program that embeds the worker.

    def nudge(self) -> None:
        """Read the configuration file now. Any thread may call this."""
        self._conf_due = 0.0
        self._loop.call_soon_threadsafe(self.parts.wake.set)

    async def survey(self) -> ClusterView:
        """Poll all other controllers now, and return the resulting view of the cluster."""
        await self.parts.peers.poll()
        return self.parts.cluster_view()

    def backup(
        self, wanted: Sequence[str], listed: Collection[str], version: str, dqlite_version: str
    ) -> AsyncIterator[bytes]:
        """Stream an archive of the `wanted` databases, or of all if there are none. Raises NotReady."""
        identity = self.identity
        if identity is None:
            raise errors.NotReady("this member is not in a cluster")
        manifest = Manifest(
            made=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
            version=version,
            dqlite_version=dqlite_version,
            controller_id=identity.controller_id,
            cluster_uuid=identity.cluster_uuid,
            epoch=identity.epoch,
            port=self.parts.dialer.book.port,
        )
        parts = self.parts
        return streaming.stream(parts.connector, parts.dialer, parts.store.data_dir, wanted, listed, manifest)

    @property
    def conf(self) -> ControllerConf | None:
        return self.parts.roster.conf

    @property
    def view(self) -> ClusterView:
        return self.parts.cluster_view()

    @property
    def identity(self) -> Identity | None:
        return self.parts.advertisement.identity

    @property
    def id_in_cluster(self) -> str | None:
        return self.parts.addresses.id_in_cluster()

    @property
    def members(self) -> tuple[Member, ...]:
        return self.parts.cluster_view().members

    @property
    def is_member(self) -> bool:
        """Return whether this node is a member of its cluster, as far as it knows."""
        identity = self.identity
        has_joined = identity is not None and identity.state == "member" and identity.superseded is None
        return has_joined and not self.parts.cluster_view().removed

    @property
    def state(self) -> str:
        """Return the state shown in the status document. It is "serving" when the databases can be used."""
        return self.parts.status_record.state

    @property
    def stuck(self) -> bool:
        """Return whether a call into libdqlite is hanging. If so, the program should exit without waiting for it."""
        return self.parts.node.stuck

    def running_node(self) -> tuple[Identity, Terms] | None:
        """Return the identity that the node was started with and its terms, or None if it is not running."""
        node = self.parts.node
        return (node.identity, node.terms) if node.running and node.identity and node.terms else None

    def status(self) -> Status:
        """Return the worker's part of the status document (docs/reference/control-socket.md).

        Call it on the worker's loop.
        """
        return self.parts.status_document.build()

    def report(self) -> dict[str, Any]:
        """Return the worker's part of the dependency engine report. Call this on the worker's loop."""
        databases = {name: counts.report() for name, counts in sorted(self.metrics.databases.items())}
        return status_document.engine_report(self.status(), databases)
