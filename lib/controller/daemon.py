"""controllerd, the controller daemon: start-up, signals and exit codes. Its workers are in `controllerd.manifolds`.

controllerd runs in the foreground under a service manager, logs to stderr, and exits with

| status | meaning |
|---|---|
| 0 | stopped by SIGTERM or SIGINT. A leader has transferred its leadership if another member could take it |
| 1 | an error that a restart can fix; the log has the reason |
| 2 | usage error |
| 75 | another controllerd is using the state directory |

After the first signal, scheduled runs are allowed to finish (`controller.controllerd.drain`). A second signal
interrupts them.

To load different worker packages, controllerd shuts down cleanly and re-executes itself under the same process id. On a
unit it exits instead, so that systemd can change its sandbox (`controller.unit.confinement`).
"""

from __future__ import annotations

import argparse
import asyncio
import faulthandler
import gc
import logging
import math
import os
import shlex
import signal
import sys
from collections import Counter
from collections.abc import Iterable
from itertools import chain
from pathlib import Path
from typing import Any

from prometheus_client.metrics_core import Metric

from controller import __version__, logs, node
from controller.apiserver import apiserver
from controller.apiserver.apiserver import ApiServer
from controller.apiserver.pages import Sources
from controller.controllerd import manifolds, metrics
from controller.controllerd.control import auditing, routes, worker_routes
from controller.controllerd.control.database_routes import DatabaseRoutes
from controller.controllerd.control.node_routes import NodeRoutes
from controller.controllerd.control.routes import Sockets
from controller.controllerd.drain import Drain
from controller.controllerd.health import Health
from controller.controllerd.notifier import Notifier
from controller.domain import domain_schema
from controller.domain.machines import agent_census, provider_tracker
from controller.engine import Engine, Missing
from controller.node import Fatal, Node
from controller.plugins import installer, isolation, loader
from controller.plugins.admission import Admission
from controller.plugins.folder import Folder
from controller.plugins.loader import Plugins
from controller.scheduler import manager as job_manager
from controller.scheduler.cache import Cache
from controller.scheduler.launcher import Launcher
from controller.scheduler.manager import JobManager
from controller.unit import confinement, unix_http
from dbaccessor import errors, process
from dbaccessor.dqlite import kernel_aio, native, udf_loader
from dbaccessor.member import process_limits, watchdog
from dbaccessor.member.reporting.metrics import backup_metrics, process_metrics
from dbaccessor.network.handshake import Outcome
from dbaccessor.state import backup_times, directory_lock
from dbaccessor.state.reading import NewerFile
from dbaccessor.status import Workers
from dbaccessor.support import exits

log = logging.getLogger("controllerd")

STATE_DIR = Path("/var/lib/ha-controller")

# When controllerd exits, the dependency engine stops each worker before the worker's inputs. If a worker other than the
# node does not stop within this time, the dependency engine stops its inputs anyway. Keep this well below the 40
# seconds after which the service manager kills the process.
_ABANDON_SECONDS = 12.0
_CANCEL_SECONDS = 1.0
# Before this controller leaves the cluster, its agents get this much time to learn a new member's addresses, and then
# its workers get this much to release their leases.
_ANNOUNCE_SECONDS = 15.0
_WITHDRAW_SECONDS = 4.0
_POLL_SECONDS = 0.05
_ALREADY_RUNNING = 75


class Daemon:
    """The dependency engine, sockets and signal handlers for one state directory. Create it inside its event loop.

    The components are created from the bottom up. One that needs a later component is passed a method of this class.
    """

    def __init__(
        self, state_dir: Path, start_permit: Path | None, library: native.Library, folder: Folder, launcher: Launcher
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._state_dir = state_dir
        self._code = os.environ.get("HA_CONTROLLER_CODE", "")
        self._stop_requested = asyncio.Event()
        self._starts: Counter[tuple[str, ...]] = Counter()

        self._create_plugins(folder)
        self._create_node(start_permit)
        self._create_routes(library)
        self._create_engine(folder, launcher)

    def _create_plugins(self, folder: Folder) -> None:
        self._admission = Admission(folder, self._bounce)
        self._admission.prepare()
        plugins = tuple(Plugins(group, None, self._admission.isolation) for group in loader.GROUPS)
        self._plugins, self._model_plugins = plugins
        self._health = Health(self._get_engine, plugins)

    def _create_node(self, start_permit: Path | None) -> None:
        self._notifier = Notifier(shlex.split(os.environ.get("HA_CONTROLLER_NOTIFY", "")))
        self._node = Node(self._state_dir, start_permit, self._notifier.ask, self._workers_status)
        if backups := os.environ.get("HA_CONTROLLER_BACKUPS"):
            self._node.receive_backups(Path(backups))
        self._drain = Drain(self._state_dir, self._jobs, lambda: self._node.worker.charm_hooks.notify())

    def _create_routes(self, library: native.Library) -> None:
        worker = self._node.worker
        facts = {
            "code": self._code,
            "version": __version__,
            "dqlite_version": library.version,
            "sqlite_version": library.sqlite_version,
        }
        node_routes = NodeRoutes(
            worker, self._loop, facts, self.report, self._metrics, self._address_notes, self._leave
        )
        control = {
            **node_routes.control(),
            **self._drain.handlers(),
            **DatabaseRoutes(worker, self._loop, __version__, library.version).routes(),
            **routes.handlers(worker_routes.ROUTES, self._output, self._loop, node_routes.status),
        }
        self._sockets = Sockets(self._state_dir, node_routes.configchange(), auditing.audited(control, self._state_dir))
        self._pages = Sources(node_routes.unwell, node_routes.metrics, node_routes.report, node_routes.status)

    def _create_engine(self, folder: Folder, launcher: Launcher) -> None:
        table = manifolds.controller_manifolds(
            self._node,
            self._sockets,
            self._notifier,
            self._pages,
            self._model_plugins,
            on_model_start=lambda worker: self._starts.update([("model", worker)]),
        )
        operating = manifolds.operating_manifolds(
            self._node, self._code, self._health, folder, self._admission, self._drain.request, self._restart
        )
        self._engine = Engine(
            self._plugins.merge({**table, **operating, **manifolds.job_manifolds(self._node, launcher)}),
            is_fatal=lambda error: isinstance(error, Fatal),
            on_start=lambda worker: self._starts.update([("controller", worker)]),
            abandon_seconds=lambda name: math.inf if name == node.NAME else _ABANDON_SECONDS,
        )

    async def run(self) -> bool:
        """Run the dependency engine until SIGTERM or SIGINT, or until a restart is due. Return True in the last case.

        Raises Fatal. Workers that did not stop in time may still be running.
        """
        for number in (signal.SIGTERM, signal.SIGINT):
            self._loop.add_signal_handler(number, self._stop)
        tasks = [asyncio.create_task(self._drain.run()), asyncio.create_task(self._end_after_runs())]
        try:
            await self._engine.run()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        return self._node.restarts

    def _stop(self) -> None:
        log.info("received a stop signal")
        self._node.restarts = False
        if self._stop_requested.is_set():
            self._end()
        self._stop_requested.set()

    async def _end_after_runs(self) -> None:
        await self._stop_requested.wait()
        try:
            await self._drain.before_exit()
        finally:
            self._end()

    def _restart(self) -> None:
        self._node.restarts = not self._stop_requested.is_set()
        self._end()

    def _end(self) -> None:
        gc.disable()  # Each collection takes a quarter of a second with 1,000 models, and the process is exiting.
        self._engine.end()

    def report(self) -> dict[str, Any]:
        """Return the dependency engine's report and the state of each plugin (docs/reference/control-socket.md)."""
        return {**self._engine.report(), "plugins": self._plugins.report()}

    async def _leave(self) -> Outcome:
        await self._wait_for_address_announcement()
        # This stops all workers that use the databases. The node keeps running meanwhile, so they can stop cleanly.
        self._engine.hold_back(domain_schema.NAME)
        deadline = self._loop.time() + _WITHDRAW_SECONDS
        while self._engine.report()["manifolds"][manifolds.LEASES]["state"] in ("started", "stopping"):
            if self._loop.time() >= deadline:
                log.warning("leaving the cluster even though some leases are still held after %g s", _WITHDRAW_SECONDS)
                break
            await asyncio.sleep(_POLL_SECONDS)
        outcome = await self._node.worker.commands.leave()
        if not outcome.done:
            self._engine.let_go(domain_schema.NAME)
        return outcome

    async def _wait_for_address_announcement(self) -> None:
        """Wait until the connected agents know the other members' addresses, or the deadline passes.

        If all the controllers that an agent knows were to leave first, it could never find their successor.
        """
        deadline = self._loop.time() + _ANNOUNCE_SECONDS
        while (server := self._running_worker(apiserver.NAME, ApiServer)) is not None:
            cluster = self._node.worker.status().cluster
            members = cluster.members if cluster is not None else ()
            if server.has_announced(member.controller_id for member in members if not member.here):
                return
            if self._loop.time() >= deadline:
                log.warning("leaving the cluster even though agents may not know every member's addresses")
                return
            await asyncio.sleep(_POLL_SECONDS)

    def _get_engine(self) -> Engine:
        return self._engine

    def _output(self, name: str) -> object:
        return self._engine.output(name)

    def _bounce(self, package: str, only_missing: bool) -> None:
        self._health.bounce(package, only_missing)

    def _metrics(self) -> Iterable[Metric]:
        jobs = self._jobs()
        return chain(
            metrics.collect(self._engine.report(), self._starts),
            backup_metrics(backup_times.read(self._state_dir)),
            process_metrics(),
            metrics.of_jobs([jobs.status_of(job) for job in jobs.jobs()] if jobs else []),
        )

    def _workers_status(self) -> Workers:
        packages = self._running_worker(installer.NAME, installer.Installer)
        providers = self._running_worker(provider_tracker.NAME, provider_tracker.ProviderTracker)
        census = self._running_worker(agent_census.NAME, agent_census.AgentCensus)
        jobs = self._jobs()
        rollout = packages.workers if packages else Workers()
        note = next((source.note for source in (rollout, jobs, providers, census) if source and source.note), None)
        return Workers(
            ready=self._health.ready,
            problem=self._health.problem or rollout.problem,
            note=f"shutdown is {reason}" if (reason := self._drain.reason) else note,
            job_problem=jobs.problem if jobs else None,
            provider_problem=providers.problem if providers else None,
        )

    def _jobs(self) -> JobManager | None:
        return self._running_worker(job_manager.NAME, JobManager)

    def _running_worker[T](self, name: str, kind: type[T]) -> T | None:
        try:
            output = self._engine.output(name)
        except Missing:
            return None
        return output if isinstance(output, kind) else None

    def _address_notes(self) -> tuple[str, ...]:
        try:
            server = self._engine.output(apiserver.NAME)
        except Missing:
            return ()
        return server.address_notes if isinstance(server, ApiServer) else ()


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="controllerd", description="Run one controller of an HA Controller cluster.")
    parser.add_argument("--state-dir", type=Path, default=STATE_DIR, help=f"the state directory (default: {STATE_DIR})")
    parser.add_argument(
        "--start-permit",
        type=Path,
        metavar="FILE",
        help="a marker file under /run, for a service that starts at boot; until it exists, the node starts only "
        "if all members respond (default: start the node immediately)",
    )
    parser.add_argument(
        "--jobs-dir",
        type=Path,
        metavar="DIR",
        help="the directory to unpack jobs into, which must be readable without privileges (default: STATE_DIR-jobs)",
    )
    parser.add_argument(
        "--jobs-socket",
        type=Path,
        metavar="FILE",
        help="a systemd socket that starts a job process for each connection (default: controllerd starts job "
        "processes itself)",
    )
    parser.add_argument("--log-level", default="info", choices=["debug", "info", "warning", "error"])
    options = parser.parse_args(arguments)
    command = [sys.executable, "-P", "-m", "controller.daemon", *(sys.argv[1:] if arguments is None else arguments)]
    logs.start(options.log_level)
    logs.protect()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # So a KeyboardInterrupt can only come from a plugin.
    # Without this, a crash in Dqlite's C code would leave nothing in the log.
    faulthandler.enable()
    process.prepare()
    exits.enable()
    process_limits.apply()
    try:
        unix_http.require_short(options.state_dir)
        options.state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        library = native.load()
        watchdog.enable()
        kernel_aio.require()
        udf_loader.load_for_applications()
        with directory_lock.sole_owner(options.state_dir):
            log.info("controllerd %s, libdqlite %s, %s", __version__, library.version, options.state_dir)
            cache = Cache(options.jobs_dir or Path(f"{options.state_dir.absolute()}-jobs"))
            launcher, folder = Launcher(cache, options.jobs_socket), Folder(options.state_dir)
            folder.load()
            isolation.run(_run(options.state_dir, options.start_permit, library, folder, launcher, command))
            gc.freeze()  # Speeds up the exit: Python's last garbage collection then skips all existing objects.
    except directory_lock.Owned as error:
        log.error("%s", error)
        return _ALREADY_RUNNING
    except (errors.DbAccessorError, NewerFile, OSError) as error:
        log.error("%s", error)
        return _exit_status(1)
    except Fatal as error:
        log.error("controllerd is exiting: %s", error, exc_info=error.__cause__)
        exits.exit_now(1)  # The node may still be running.
    return _exit_status(0)


def _exit_status(status: int) -> int:
    """Return `status`, or exit with it immediately if a plugin's thread is still running.

    By now, another controller holds that plugin's lease.
    """
    if isolation.has_busy_threads():
        log.warning("exiting while plugin threads are still running")
        exits.exit_now(status)
    return status


async def _run(
    state_dir: Path,
    start_permit: Path | None,
    library: native.Library,
    folder: Folder,
    launcher: Launcher,
    command: list[str],
) -> None:
    exits.watch_loop(asyncio.get_running_loop(), isolation.is_plugin_callback)
    try:
        if await Daemon(state_dir, start_permit, library, folder, launcher).run():
            # The node has stopped. Do not wait for the old package's tasks and threads, which may never end.
            log.info("restarting controllerd")
            if confinement.is_managed():
                exits.exit_now(0)
            exits.restart(command)
        folder.close()
    except Exception:
        exits.begin_stop(has_failed=True)
        raise
    finally:
        # Cancel the remaining tasks. If one does not stop, exit immediately, because asyncio.run would wait for it
        # forever. Nothing is lost, because the node has already stopped.
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        pending = (await asyncio.wait(tasks, timeout=_CANCEL_SECONDS))[1] if tasks else ()
        if pending:
            log.error(
                "exiting while these tasks are still running: %s",
                ", ".join(sorted(task.get_name() for task in pending)),
            )
            exits.exit_now(1)


if __name__ == "__main__":
    raise SystemExit(main())
