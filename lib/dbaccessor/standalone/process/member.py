"""The member process, which runs one state directory's node until its clients or SIGTERM tell it to stop."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import socket
from collections.abc import Callable, Collection, Coroutine, Iterable
from pathlib import Path
from typing import NoReturn

import msgspec
from prometheus_client.metrics_core import Metric

from dbaccessor import __version__, authority, errors, process
from dbaccessor.accessor import DbAccessor
from dbaccessor.conf import BadConf, Changes
from dbaccessor.dqlite import kernel_aio, native
from dbaccessor.member import process_limits, watchdog
from dbaccessor.member.proxy import listener
from dbaccessor.member.reporting.metrics import Metrics
from dbaccessor.member.worker import Worker
from dbaccessor.network import lookup
from dbaccessor.standalone import messages, sockets
from dbaccessor.standalone.messages import Ending, Hello, State
from dbaccessor.standalone.process import bootstrap, hint_service, member_conf, membership_service
from dbaccessor.standalone.process.clients import Clients, LogSender
from dbaccessor.standalone.process.replica_lifecycle import AccessorWithReplica
from dbaccessor.standalone.settings import Settings, unpack
from dbaccessor.standalone.wait_warnings import WaitWarnings
from dbaccessor.state import socket_server
from dbaccessor.state.socket_server import Caller
from dbaccessor.state.store import Store
from dbaccessor.status import Status, without_node_ids
from dbaccessor.support import exits, optional_tasks, ticks
from dbaccessor.support.text import host_port

log = logging.getLogger(__name__)

_TICK_SECONDS = 0.1
# Once a member is ready, its clients only need its state for error messages.
_SETTLED_SECONDS = 2.0
_WAITING_SECONDS = 1.0
_IDLE_SECONDS = 4.0
# A killed process may release its lock a moment before its port.
_PORT_SECONDS = 2.0
_PORT_REMEDY = "specify an address of this machine and a `port` that no other cluster or program is using"
# A secret suggests a multi-machine cluster, and the list may date from before commands added the other members.
_BOOTSTRAP_ALONE_WARNING = (
    "this member is bootstrapping a new cluster alone because `members` lists no other member. If it should join an"
    " existing cluster, stop it, move %s away, and start it with all members in `members`"
)
_RENEWAL_SECONDS = 24 * 3600.0


def run_for_clients(
    state_dir: Path, lock: contextlib.ExitStack, clients_socket: socket.socket | None, first_client: socket.socket
) -> NoReturn:
    """Run a member with the first client's settings, and then exit the process."""

    async def run() -> NoReturn:
        caller = Caller(*await asyncio.open_unix_connection(sock=first_client))
        hello = None
        with contextlib.suppress(TimeoutError):  # A frozen program must not keep others out of the directory.
            hello = messages.decode(await caller.read_first_line())
        if not isinstance(hello, Hello):
            exits.exit_now(1)
        member = Member(unpack(hello.settings), state_dir, hello)
        await member.run(lock, clients_socket, hello.functions, lambda: member.clients.serve(caller, hello))

    logging.getLogger("dbaccessor").setLevel(logging.INFO)
    asyncio.run(run())


class Member:
    """The member of this process, with its node and its clients.

    `first_hello` is the first client's Hello, None under `dbaccessor serve`. Create this object on the event loop.
    """

    def __init__(self, settings: Settings, state_dir: Path, first_hello: Hello | None) -> None:
        self.clients = Clients(first_hello, self.state, self._transfer_leadership)
        self.also_waits_for = ""
        """If set, the member is not ready even if its node serves."""
        self.creates: tuple[str, ...] = ()
        """The databases that `dbaccessor serve` has yet to create."""
        self._settings = settings
        self._state_dir = state_dir
        self._is_for_clients = first_hello is not None
        self._wait_reason = "the member is starting"
        self._is_listening = False
        self.has_served = False
        self._accessor: DbAccessor | None = None
        self._worker: Worker | None = None
        self._lock_file = (state_dir / sockets.LOCK).stat()
        # The abstract socket on which an unused member is asked to release its port.
        self._port_socket = f"\0dbaccessor/{os.geteuid()}/{settings.listen_address}"[:100]

    def state(self) -> State:
        state = self._readiness()
        waits_for = without_node_ids(state.waits_for, "member")
        return msgspec.structs.replace(state, waits_for=waits_for, creates=self.creates, ips=lookup.known_ips())

    def _readiness(self) -> State:
        if self.clients.must_stop.is_set():
            return State(self._is_listening, waits_for="the member is stopping")
        try:
            status = self._accessor.describe() if self._accessor else None
        except errors.NotReady:
            status = None
        if status is None:
            return State(self._is_listening, waits_for=self._wait_reason or "the member is starting")
        state = State.of(status)
        return State(listens=True, waits_for=self.also_waits_for) if state.is_ready and self.also_waits_for else state

    def metrics(self, more: Iterable[Metric]) -> bytes:
        """Return the page for Prometheus. Before the node exists, it shows a member without a leader."""
        if self._accessor is None or self._worker is None:
            status = Status(state="waiting", controller_id=self._settings.listed_id, version=__version__)
            return Metrics().text(status, more)
        return self._worker.metrics.text(self._accessor.describe(), more)

    async def run(
        self,
        lock: contextlib.ExitStack,
        clients_socket: socket.socket | None,
        functions: tuple[str, ...],
        companion: Callable[[], Coroutine[None, None, None]],
    ) -> NoReturn:
        """Run the node and `companion`, then exit the process: with 0 after a handover, or 1 after a failure."""
        loop = asyncio.get_running_loop()
        ending = Ending()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.clients.must_stop.set)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        logging.getLogger().addHandler(LogSender(self.clients))
        exits.enable()
        exits.watch_loop(loop)
        try:
            async with asyncio.TaskGroup() as group:
                # Register the first client before any other, and before the node can fail.
                others = [group.create_task(companion()), group.create_task(self._serve_clients(clients_socket))]
                others.append(group.create_task(optional_tasks.keep_running(self._warn_of_waits)))
                node = group.create_task(self._run_node(functions))
                await self.clients.must_stop.wait()
                self._exit_if_moved()
                exits.begin_stop()
                node.cancel()
                await asyncio.wait({node})
                for task in others:
                    task.cancel()
        except Exception as error:  # noqa: BLE001
            exits.begin_stop(has_failed=True)
            ending = self._report(errors.unwrap_group(error))
        await asyncio.sleep(0)  # Let the last log records be sent.
        self.clients.end(ending)
        if not ending.error:  # After a failure the node may still be running, so hold the lock until exit.
            lock.close()
        exits.exit_now(1 if ending.error else 0)

    def _report(self, error: BaseException) -> Ending:
        is_expected = isinstance(error, errors.DbAccessorError | BadConf | authority.NotDone | OSError)
        if self.has_served or not is_expected:
            log.critical("the member in %s has failed", self._state_dir, exc_info=error)
            ending = Ending("NotReady" if self.has_served else "Refused", f"the member has failed: {error!r}")
        elif isinstance(error, errors.DbAccessorError):
            ending = Ending(type(error).__name__, str(error))
        else:
            ending = Ending("Refused", f"the member cannot start: {without_node_ids(str(error), 'member')}")
        if not self._is_for_clients:
            log.error("%s", ending.text)
        return ending

    async def _serve_clients(self, clients_socket: socket.socket | None) -> None:
        servers = []
        if clients_socket is not None:
            servers.append(await socket_server.start(clients_socket, self.clients.serve))
        while True:
            self._exit_if_moved()
            self.clients.changed.clear()
            self.clients.tick()
            if self.clients.is_unused and len(servers) == 1:
                with contextlib.suppress(OSError):
                    servers.append(await asyncio.start_unix_server(self.clients.make_room, self._port_socket))
            await ticks.next_tick(_SETTLED_SECONDS if self.clients.is_settled else _TICK_SECONDS, self.clients.changed)

    async def _warn_of_waits(self) -> None:
        warnings = WaitWarnings("this member")
        while not self.clients.must_stop.is_set():
            reason = self._readiness().waits_for
            if self.has_served or not self._is_for_clients:  # Until then, `connect` warns.
                warnings.observe(reason, asyncio.get_running_loop().time())
            await ticks.next_tick(_WAITING_SECONDS if reason else _IDLE_SECONDS)

    def _exit_if_moved(self) -> None:
        """Exit if the last program has disconnected and the directory has been deleted or moved.

        An orderly stop would write files, perhaps into a new directory of the same name.
        """
        if self.clients.is_unused:
            with contextlib.suppress(OSError):
                if os.path.samestat(self._lock_file, (self._state_dir / sockets.LOCK).stat()):
                    return
            exits.exit_now(0)

    async def _run_node(self, functions: tuple[str, ...]) -> None:
        process_limits.apply()
        native.load()
        kernel_aio.require()
        os.chdir("/")  # The program's directory may be a mount, or a release that is about to be deleted.
        # Any program may define a `regexp` function that is replaced by SQLAlchemy's (`dbaccessor.dbapi.regexp`).
        await self.clients.load((*functions, "sqlalchemy"))
        await self._check_port()
        self._sign()
        self._is_listening = True
        may_bootstrap = await bootstrap.may_bootstrap(self._settings, self._state_dir, self._record_wait)
        # A program without a secret is limited to this machine, and its first `connect` must be fast.
        is_local_program = self._is_for_clients and self._settings.secret is None
        existing_changes = None
        if may_bootstrap and not is_local_program:
            existing_changes = await bootstrap.hear_cluster(self._settings, self._record_wait)
        bootstraps = may_bootstrap and existing_changes is None
        member_conf.write(self._settings, self._state_dir, found=bootstraps, news=existing_changes)
        if bootstraps and len(self._settings.members) == 1 and self._settings.secret is not None:
            log.warning(_BOOTSTRAP_ALONE_WARNING, self._state_dir)
        self._wait_reason = ""
        process.prepare()
        watchdog.enable()
        while True:
            renamed = await self._run_until_renamed()
            if Store(self._state_dir).is_blank():
                log.info("the cluster knows %s as member %s", renamed.address, renamed.listed_id)
                self._settings = renamed
                self._sign()
                member_conf.write(self._settings, self._state_dir, found=False)

    async def _run_until_renamed(self) -> Settings:
        """Run the node. Return only if it has no data and the leader knows its address under a different id.

        This happens to a member that moved and then lost its disk. It joins with a new Dqlite id, and therefore without
        a vote.
        """
        started = asyncio.Queue[Worker]()
        accessor = AccessorWithReplica(self._state_dir, self._settings.local_reads, started.put_nowait)
        self._accessor = accessor
        self._worker = None
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(accessor.keep_replica()), group.create_task(self._serve(accessor))]
            worker = await started.get()
            self._worker = worker
            commands = membership_service.run(worker, self._state_dir, self._settings.departed, self._save)
            tasks += [group.create_task(commands), group.create_task(hint_service.run(worker, self._state_dir))]
            while not self.has_served:
                await asyncio.sleep(_TICK_SECONDS)
                self._adopt_cluster_name(worker)
                actual_id = worker.id_in_cluster
                if (
                    actual_id
                    and (renamed := self._settings.with_local_id(actual_id))
                    and Store(self._state_dir).is_blank()
                ):
                    for task in tasks:
                        task.cancel()
                    return renamed
        raise AssertionError("the node runs until it is cancelled")

    def _adopt_cluster_name(self, worker: Worker) -> None:
        """Let a member without data join a cluster whose name contains quotes or spaces left by an earlier version."""
        if worker.conf is None:
            return
        answers = worker.view.last_answers.values()
        names = {answer.cluster_uuid for answer in answers if self._settings.means_cluster(answer.cluster_uuid)}
        if len(names) == 1 and worker.conf.cluster_uuid not in names and Store(self._state_dir).is_blank():
            member_conf.write(self._settings, self._state_dir, found=False, cluster=names.pop())
            worker.nudge()

    def _save(self, changes: Changes, nodeless: Collection[str]) -> None:
        member_conf.write(self._settings, self._state_dir, found=False, news=changes, nodeless=nodeless)

    async def _serve(self, accessor: DbAccessor) -> None:
        async with accessor:
            self.has_served = True
            while True:
                await asyncio.sleep(_RENEWAL_SECONDS)
                try:
                    self._sign()
                except (authority.NotDone, OSError) as error:
                    log.error("this member's certificate was not renewed: %s", error)

    async def _check_port(self) -> None:
        """Raise Refused if the member cannot listen."""
        address, port = host_port.split(self._settings.listen_address, 0)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _PORT_SECONDS
        while True:
            try:
                await listener.check_can_listen(self._settings.listen_address, local_only=self._settings.secret is None)
                break
            except listener.CannotListen as error:
                self._wait_reason = (
                    f"the member in {self._state_dir} cannot listen on {address} port {port}: {error.cause}"
                )
                if loop.time() >= deadline:
                    raise errors.Refused(f"{self._wait_reason}; {_PORT_REMEDY}") from error
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as stream:
                stream.setblocking(False)
                stream.connect(self._port_socket)
            await asyncio.sleep(_TICK_SECONDS)
        self._wait_reason = ""

    async def _transfer_leadership(self) -> None:
        if self._accessor is not None:
            try:
                await self._accessor.transfer_leadership()
            except (errors.DbAccessorError, OSError) as error:
                log.info("leadership was not handed over: %s", error)

    def _sign(self) -> None:
        if self._settings.secret is not None:
            authority.sign(self._settings.secret, self._settings.local_id, self._state_dir)

    def _record_wait(self, reason: str) -> None:
        if reason != self._wait_reason:
            log.info("%s", reason)
        self._wait_reason = reason
