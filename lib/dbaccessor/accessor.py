"""Embeds the replicated database in your program, with one process and one `DbAccessor` per controller.

    async with DbAccessor(Path("/var/lib/my-service"), version=1) as accessor:
        await accessor.create_database("inventory", schema.load(Path("patches")))
        inventory = accessor.database("inventory")
        await inventory.run(...)

The state directory holds the node's data and `controller.conf`, which lists the controllers
(docs/how-to/embed-dbaccessor.md). The node runs inside this process. When the block exits, the node hands its role over
to another member and stops.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import AsyncGenerator, Sequence
from pathlib import Path
from typing import Any, cast

import msgspec

from dbaccessor import __version__, errors
from dbaccessor.backup import streaming as backup
from dbaccessor.backup.archive import Manifest
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.schema import Patch
from dbaccessor.client.local_reads import library as sqlite_library
from dbaccessor.dqlite import kernel_aio, native, udf_loader
from dbaccessor.member.reporting import problem_list
from dbaccessor.member.worker import Worker
from dbaccessor.state import directory_lock, socket_server, status_socket
from dbaccessor.state.socket_server import Caller
from dbaccessor.status import Status

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.05


class DbAccessor:
    """Runs the node in a state directory for the duration of an `async with` block.

    `version` is your program's version. Increase it in every release that adds a schema patch with `needs version`.
    If the node fails in a way that requires a new process, the block is cancelled and raises the node's error. Put
    `dbaccessor.process.ends_on_error` around the block, so that the process then exits.
    """

    def __init__(self, state_dir: str | os.PathLike[str], *, version: int = 0, ready_seconds: float = 60) -> None:
        self._state_dir = Path(state_dir)
        self._version = version
        self._ready_seconds = ready_seconds
        self._worker: Worker | None = None

    async def __aenter__(self) -> DbAccessor:
        """Start the node and wait until it is serving.

        Raises NotReady after `ready_seconds`, with the reasons and their remedies. Fails immediately with
        LibraryTooOld, or with Refused if the kernel lacks AIO support.
        """
        native.load()
        kernel_aio.require()
        udf_loader.load_for_local_node()
        self._owner = asyncio.current_task()
        self._failure: BaseException | None = None
        self._stopping = self._cancelled_owner = False
        self._lock = contextlib.ExitStack()
        self._state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        sqlite_library.ensure_temporary_folder(self._state_dir)
        try:
            self._lock.enter_context(directory_lock.sole_owner(self._state_dir))
        except directory_lock.Owned as error:
            raise errors.NotReady(str(error)) from error
        self._worker = Worker(self._state_dir, self._version)
        self._task = asyncio.create_task(self._run(self._worker))
        self._task.add_done_callback(self._on_worker_done)
        try:
            await self._wait_until_ready(self._worker)
        except BaseException:
            await self._stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stop()

    async def _run(self, worker: Worker) -> None:
        async with contextlib.AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(
                    socket_server.serving(self._state_dir, status_socket.FILE_NAME, self._send_status)
                )
            except OSError as error:  # A full disk must not prevent the node from starting.
                log.warning("`dbaccessor status` will not work for %s: %s", self._state_dir, error)
            await worker.run()

    async def _send_status(self, caller: Caller) -> None:
        caller.reply(self.describe())

    def _on_worker_done(self, task: asyncio.Task[None]) -> None:
        """Cancel the `async with` block if the worker has failed, because the block cannot continue without a node."""
        if task.cancelled() or (error := task.exception()) is None:
            return
        self._failure = errors.unwrap_group(error)
        # There is no need to cancel once `_stop` has begun: it raises `_failure` anyway.
        if self._owner is not None and not self._stopping:
            self._cancelled_owner = True
            self._owner.cancel()

    async def _stop(self) -> None:
        """Stop the node and wait for it. Raises the error that ended the worker, or else any error from stopping.

        If the caller is cancelled meanwhile, the stop still completes, and CancelledError is raised afterwards.
        """
        self._stopping = True
        stopping = asyncio.create_task(self._shut_down())
        cancelled: asyncio.CancelledError | None = None
        while not stopping.done():
            try:
                await asyncio.wait({stopping})
            except asyncio.CancelledError as error:
                cancelled = error
        if self._failure is not None:
            if self._owner is not None and self._cancelled_owner:
                self._owner.uncancel()
            raise self._failure
        stopping.result()
        if cancelled is not None:
            raise cancelled

    async def _shut_down(self) -> None:
        """Stop the node, and unlock the state directory once the worker has ended."""
        with self._lock:
            try:
                if not self._task.done():
                    await self._running.commands.stop()
                await self._running.commands.finish()
            finally:
                self._task.cancel()
                await asyncio.gather(self._task, return_exceptions=True)

    def database(self, name: str) -> Database:
        """Return this program's handle to a database. If the database does not exist, its methods raise Refused."""
        return self._running.databases.database(name)

    async def create_database(
        self, name: str, patches: Sequence[Patch] = (), *, deadline_seconds: float = 30
    ) -> tuple[Patch, ...]:
        """Create a database if necessary, and apply the missing patches.

        Idempotent; call this on every controller at every startup. Return the patches that are postponed until all
        controllers run a newer version (`dbaccessor.schema`). Raises ValueError unless the patches are numbered 1, 2, 3
        and so on.
        """
        postponed = await self._running.databases.create(name, patches, deadline_seconds=deadline_seconds)
        self.database(name).waiting_patches = {patch.number: patch.name for patch in postponed}
        return postponed

    async def delete_database(self, name: str, *, deadline_seconds: float = 30) -> None:
        """Delete a database and its content. Idempotent. Raises Refused for "controller"."""
        await self._running.databases.delete(name, deadline_seconds=deadline_seconds)

    async def databases(self, *, deadline_seconds: float = 10) -> tuple[str, ...]:
        """Return the names of all databases, "controller" first."""
        return await self._running.databases.names(deadline_seconds=deadline_seconds)

    async def backup(
        self, file: str | os.PathLike[str], databases: Sequence[str] | None = None, *, deadline_seconds: float = 10
    ) -> Manifest:
        """Write a consistent backup of `databases` (None for all) to `file`, and return its manifest.

        docs/reference/files.md describes the format. An existing file is only replaced once the new one is complete and
        verified. The deadline applies only to listing the databases, not to copying them. Raises Refused for an unknown
        database, NotReady if there is no leader, OSError and `dbaccessor.backup.archive.BadArchive`.
        """
        existing = await self.databases(deadline_seconds=deadline_seconds)
        names = (databases,) if isinstance(databases, str) else databases  # Do not split a single name into letters.
        selected = tuple(dict.fromkeys(names or ()))
        if names is not None and not selected:
            raise errors.Refused("the list of databases is empty: pass None to back up all databases")
        if missing := sorted(set(selected) - set(existing)):
            raise errors.Refused(f"there is no database {missing[0]}")
        parts = self._running.backup(selected, existing, str(self._version), native.load().version)
        async with contextlib.aclosing(cast("AsyncGenerator[bytes, None]", parts)):
            return await backup.to_file(Path(file), parts)

    def metrics(self) -> bytes:
        """Return the metrics for Prometheus.

        Their content type is `dbaccessor.member.reporting.metrics.CONTENT_TYPE`.
        """
        return self._running.metrics.text(msgspec.structs.replace(self.describe(), version=str(self._version)))

    async def leave(self) -> None:
        """Remove this node from the cluster permanently, before you remove its machine. Idempotent. Raises NotReady.

        Afterwards, list this controller under `departed` in the controller.conf of the other controllers.
        """
        outcome = await self._running.commands.leave()
        if not outcome.done:
            raise errors.NotReady(f"this node cannot leave the cluster: {outcome.reason}")

    async def rebuild(self, *, force: bool = False) -> str:
        """Make this node the only member, and return a description of what was done.

        Call this only if the quorum is permanently lost. Pass `force` to confirm that the unreachable nodes are shut
        down. Raises Refused, with the reason and the remedy. See docs/how-to/recover.md.
        """
        outcome = await self._running.commands.rebuild(force)
        if not outcome.done:
            raise errors.Refused(outcome.reason)
        return outcome.reason

    async def transfer_leadership(self) -> None:
        """If this node is the leader, transfer leadership to another voter if possible.

        Raises DbAccessorError and OSError.
        """
        cluster = self.describe().cluster
        if cluster is not None and any(member.here and member.leader for member in cluster.members):
            await self._running.commands.transfer_leadership()

    def status(self) -> dict[str, Any]:
        """Return the node's part of the status document (docs/reference/control-socket.md)."""
        return dict(msgspec.to_builtins(self.describe()))

    def describe(self) -> Status:
        """Return the same information as `status`, as a typed object."""
        library = native.load()
        status = msgspec.structs.replace(
            self._running.status(),
            version=__version__,
            dqlite_version=library.version,
            sqlite_version=library.sqlite_version,
        )
        return msgspec.structs.replace(status, problems=problem_list.collect(status, has_hactl=False))

    def nudge(self) -> None:
        """Read controller.conf now instead of within two seconds. Any thread may call this."""
        self._running.nudge()

    @property
    def _running(self) -> Worker:
        if self._worker is None:
            raise errors.NotReady("the accessor has not been started: use `async with`")
        return self._worker

    async def _wait_until_ready(self, worker: Worker) -> None:
        deadline = asyncio.get_running_loop().time() + self._ready_seconds
        while (status := worker.status()).state != "serving":
            if retry.left(deadline) <= 0:
                problems = "; ".join(map(str, problem_list.collect(status, has_hactl=False)))
                raise errors.NotReady(f"not ready after {self._ready_seconds:g} s: {problems}")
            await asyncio.sleep(_POLL_SECONDS)
