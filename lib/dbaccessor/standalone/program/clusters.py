"""Tracks the clusters that this process uses, each with one client and at most one member, until it exits."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from dataclasses import dataclass, field

from dbaccessor import errors
from dbaccessor.client.local_reads import attachment, library
from dbaccessor.client.local_reads.reader import LocalReader
from dbaccessor.client.local_transactions.overlays import Overlays
from dbaccessor.client.sync.client import Client
from dbaccessor.dqlite import library_file
from dbaccessor.standalone import member_client
from dbaccessor.standalone.messages import ShutdownPolicy
from dbaccessor.standalone.program import creation, exiting, servers, shutdown_policy
from dbaccessor.standalone.program.supervisor import Supervisor
from dbaccessor.standalone.settings import Settings, check_database
from dbaccessor.standalone.wait_warnings import WaitWarnings
from dbaccessor.state.hint_socket import HasDatabase
from dbaccessor.status import without_node_ids
from dbaccessor.support import background_logs, fork_hooks

_PAUSE_SECONDS = 0.05
_LOG_SECONDS = 2.0


class Cluster:
    """This process's client of one cluster. It may also have a member's supervisor and a local reader."""

    def __init__(self, settings: Settings) -> None:
        background_logs.watch_loggers()
        if settings.directory is not None:
            library.ensure_temporary_folder(settings.directory)
        connector = settings.connector()
        self.settings = settings
        supervisor = Supervisor(settings, settings.directory) if settings.directory and settings.address else None
        self.supervisor = supervisor
        self.client = Client(connector, lambda: supervisor.trouble if supervisor else "", self._is_being_created)
        directory = settings.directory if settings.local_reads else None
        if directory is not None and not library.has_engine():
            directory = None
            if supervisor is None:  # Otherwise the member fails, with the same remedy.
                attachment.warn_once(f"the engine {library_file.path()} cannot be loaded. {library_file.remedy()}")
        self.reader = None if directory is None else LocalReader(directory, self.client)
        self.overlays = None if self.reader is None else Overlays(self.reader)
        self._created: set[str] = set()

    def prepare(self, database: str, wait_seconds: float) -> None:
        """For a member, wait until the cluster serves, and create the database if it is missing.

        This waits only the first time. Raises NotReady with the reasons, Refused and LibraryTooOld.
        """
        check_database(database)
        deadline = time.monotonic() + wait_seconds
        warnings = WaitWarnings("dbaccessor.connect")
        warnings.observe("the member is starting", time.monotonic())
        reason = ""
        while (supervisor := self.supervisor) is not None:
            is_prepared = supervisor.is_prepared()
            if database in self._created and not supervisor.lacks_functions():
                return
            if (failure := supervisor.failure) is not None and not self._created:
                self.close("stop")
                raise failure
            try:
                self.client.require_open()
                if not is_prepared:
                    raise errors.NotReady("the member is not listening yet")
                self._create(database, deadline)
            except creation.PASSING as error:
                if not reason or time.monotonic() < deadline:  # An attempt that was cut short only reports a timeout.
                    reason = supervisor.waits_for() or without_node_ids(str(error), "member")
                if time.monotonic() + _PAUSE_SECONDS >= deadline:
                    raise errors.NotReady(f"the cluster is not serving after {wait_seconds:g} s: {reason}") from error
                warnings.observe(reason, time.monotonic())
                time.sleep(_PAUSE_SECONDS)
            else:
                self._created.add(database)
                warnings.observe("", time.monotonic())

    def delete(self, database: str) -> None:
        self._created.discard(database)
        self.client.call(lambda: self.client.databases.delete(database))

    def close(self, afterwards: ShutdownPolicy) -> None:
        """Close the client and detach from the member. The client's connections can no longer be used."""
        process = _this_process()
        with process.lock:
            if process.clusters.get(self.settings) is not self:
                return
            del process.clusters[self.settings]
        self.client.close()
        if self.reader is not None:
            self.reader.close()
        if self.supervisor is not None:
            self.supervisor.leave(afterwards)

    def _is_being_created(self, database: str) -> bool:
        state = member_client.ask(self.settings.directory) if self.settings.directory else None
        return state is not None and database in state.creates

    def _create(self, database: str, deadline: float) -> None:
        client = self.client
        question = HasDatabase(database, is_complete=True)
        if client.call(lambda: client.connector.is_confirmed_by_member(question, deadline=deadline)):
            return
        members = self.settings.count_members()
        client.call(lambda: creation.attempt(client.connector, client.databases, database, members, deadline))


@dataclass
class _Process:
    """The clusters of one process."""

    # The lock is created on first use, which is after gevent has patched a forked worker.
    lock: threading.Lock = field(default_factory=lambda: threading.Lock())
    clusters: dict[Settings, Cluster] = field(default_factory=dict)


# By pid. A forked child keeps its parent's objects, because closing them would disturb the parent.
_processes: dict[int, _Process] = {}


def _this_process() -> _Process:
    return _processes.get(os.getpid()) or _processes.setdefault(os.getpid(), _Process())


def refuse_during_shutdown() -> None:
    """Raise Refused if the interpreter can no longer import modules or run the client's threads."""
    if sys.is_finalizing():
        raise errors.Refused(
            "cannot connect during interpreter shutdown: connect before the program exits, or store your last rows in"
            " an `atexit` function"
        )


def get(settings: Settings) -> Cluster:
    """Return this process's Cluster for these settings. The first call starts it. Raises Refused."""
    refuse_during_shutdown()
    process = _this_process()
    if settings not in process.clusters and (problem := servers.find_problem(starts_member=bool(settings.address))):
        # Not raised, because such a server often works anyway. Not logged, because it may fork inside a handler.
        with contextlib.suppress(OSError, ValueError):
            print(f"dbaccessor: {problem}", file=sys.__stderr__, flush=True)
    with process.lock:
        if settings not in process.clusters:
            fork_hooks.HOOKS.run_missed(parent_had_threads=any(other.clusters for other in _processes.values()))
            if settings.address and any(s.address and s.directory == settings.directory for s in process.clusters):
                raise errors.Refused(
                    f"this process is already running a member in {settings.directory} with different arguments"
                )
            process.clusters[settings] = Cluster(settings)
        return process.clusters[settings]


def close_all() -> None:
    """Close this process's connections, and stop its members. Return when they have released their directories.

    A member keeps running if another process uses it, or if `dbaccessor serve` runs it.
    """
    _close_all("stop")


def _close_all(afterwards: ShutdownPolicy) -> None:
    background_logs.flush(_LOG_SECONDS)  # A handler may need the database.
    for cluster in list(_this_process().clusters.values()):
        with contextlib.suppress(errors.DbAccessorError):
            cluster.close(afterwards)
    background_logs.flush(_LOG_SECONDS)


def _leave_at_exit() -> None:
    try:
        if _this_process().clusters:
            background_logs.flush(_LOG_SECONDS)  # Our thread may be inside a handler that is about to be finalized.
            if not fork_hooks.HOOKS.has_dead_threads:
                exiting.finalize_database_users()
        exiting.flush_standard_streams()
    finally:
        _close_all(shutdown_policy.afterwards())


exiting.call_last(_leave_at_exit)
