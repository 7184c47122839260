"""The db-accessor manifold: runs this controller's Dqlite node, and offers its databases to the other workers.

A process can start the node only once. So every error of the node is fatal, and the service manager starts a new
process.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

from controller import schema
from controller.engine import Getter, Manifold, Missing, Worker
from controller.unit import backup_transfer, hold
from dbaccessor import errors
from dbaccessor.backup import importing, loading
from dbaccessor.backup.loading import Source
from dbaccessor.backup.page_file import PageFile
from dbaccessor.epoch import Epoch
from dbaccessor.member import worker as db_worker
from dbaccessor.state.identity import Identity
from dbaccessor.status import Absence, Workers
from dbaccessor.support import exits

log = logging.getLogger(__name__)

NAME = "db-accessor"

_POLL_SECONDS = 0.1


class Fatal(Exception):
    """An error that requires a new process. The dependency engine stops all workers, and controllerd exits."""


class Node:
    """The worker that runs the node. When cancelled, it hands its leader and voter roles to others, then stops."""

    def __init__(
        self,
        state_dir: Path,
        start_permit: Path | None = None,
        request_hook: Callable[[], None] = lambda: None,
        workers: Callable[[], Workers] = Workers,
    ) -> None:
        self.state_dir = state_dir
        self.worker = db_worker.Worker(state_dir, schema.VERSION, start_permit, request_hook, workers)
        self.databases = Databases(self.worker)
        self.restarts = False  # Whether controllerd will restart automatically after it has stopped.
        self._started = False

    def receive_backups(self, directory: Path) -> None:
        """Store the backups of leaving units in this directory."""

        def is_member() -> bool:
            identity = self.worker.identity
            return identity is not None and identity.state != "left"

        def publish_list() -> None:
            self.worker.charm_hooks.notify()

        receiver = backup_transfer.Receiver(directory, self.state_dir, is_member, publish_list)
        self.worker.parts.proxy.receive_backup = receiver.serve

    async def run(self) -> None:
        """Run the node until cancelled. After any error that this raises, the process must be restarted."""
        task = asyncio.create_task(self.worker.run(), name="dbaccessor")
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            if not task.done():
                await self._stop_gracefully()
            raise
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def _stop_gracefully(self) -> None:
        log.info("stopping the node")
        await self.worker.commands.stop(self._absence())
        if self.worker.stuck:
            # A thread is blocked in libdqlite permanently, so the process cannot exit normally.
            log.error("the node did not stop; controllerd is exiting without waiting for it")
            exits.exit_now(1)

    def _absence(self) -> Absence:
        if hold.is_held(self.state_dir):
            return "restart" if hold.is_for_repair(self.state_dir) else "hold"
        return "restart" if self.restarts or (self.state_dir / hold.RESTART_DUE).exists() else "stop"

    def report(self) -> dict[str, Any]:
        return self.worker.report()

    def manifold(self, *inputs: str) -> Manifold:
        """Return the manifold that runs this node. The manifolds in `inputs` must run as long as the node does."""

        def start(get: Getter) -> Worker:
            for name in inputs:
                get(name, object)
            if self._started:
                raise Fatal("the node has stopped and cannot be started again in the same process")
            self._started = True
            return self

        return Manifold(start, inputs, output=lambda node: node.databases, filter=as_fatal)


def as_fatal(error: Exception) -> Exception:
    """Turn any error except Missing into Fatal. Use this as the `filter` of a worker that cannot be restarted."""
    if isinstance(error, Missing | Fatal):
        return error
    reason = errors.unwrap_group(error)
    fatal = Fatal(str(reason) or type(reason).__name__)
    fatal.__cause__ = reason
    return fatal


class Databases:
    """What the node offers to other workers: the cluster's databases, and the node's identity and membership.

    `database(name)` returns a `Database`. `create(name, patches)`, `delete(name)` and `names()` are coroutines.
    """

    def __init__(self, worker: db_worker.Worker) -> None:
        self._worker = worker
        self.database = worker.databases.database
        self.permanent = worker.databases.permanent
        self.unlisted = worker.databases.unlisted
        self.connector = worker.databases.connector
        self.names = worker.databases.names
        self.create = worker.databases.create
        self.finish_creation = worker.databases.finish_creation
        self.delete = worker.databases.delete
        self.forget = worker.databases.forget

    @property
    def identity(self) -> Identity:
        """This node's identity in its cluster. The epoch may increase while the process runs. Raises NotReady."""
        identity = self._worker.identity
        if identity is None:
            raise errors.NotReady("this controller is not in a cluster")
        return identity

    @property
    def epoch(self) -> Epoch | None:
        """The cluster's current epoch, or None while this node is not in a cluster."""
        return None if self._worker.identity is None else self._worker.identity.epoch

    @property
    def is_member(self) -> bool:
        return self._worker.is_member

    async def replace(self, name: str, source: Source, old_copy: Path) -> None:
        """Replace a database's content, and save any old content in the SQLite file `old_copy`."""
        await importing.Import(self._worker.databases, name, old_copy=old_copy).run(source)

    async def abandon_replacement(self, name: str) -> None:
        """If the database has an unfinished replacement, leave it empty, so that `delete` does not wait for that."""
        if await self._worker.databases.is_being_replaced(name):
            async with loading.open_source(PageFile.empty) as empty:
                await loading.Load(self.connector, name).run(empty)

    async def until_serving(self) -> Identity:
        """Wait indefinitely until the node is serving, and return its identity. The status shows why it is waiting."""
        while True:
            identity = self._worker.identity
            if self._worker.state == "serving" and identity is not None:
                return identity
            await asyncio.sleep(_POLL_SECONDS)
