"""The job-manager: on every controller, it runs a small engine for each job that this controller may hold.

The engine has the flag of the job's own lease, and the job's worker under `is_responsible`. Ending the engine stops the
process, and then gives the lease up. A pause and a removal end the engine at once. A move and a planned stop first let
a scheduled run finish.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from controller.domain.models.model import ALIVE
from controller.domain.models.service import Models
from controller.engine import Engine, Manifold, lend
from controller.jobs import redactor
from controller.jobs.definition import Definition
from controller.leases import Manager, is_responsible, responsibility, singular
from controller.leases.lease import JOB
from controller.scheduler import health, listing, settings, store
from controller.scheduler.launcher import Launcher
from controller.scheduler.limits import MAX_STATEMENTS, Limits
from controller.scheduler.listing import JobStatus
from controller.scheduler.mirror import Mirror
from controller.scheduler.records import JobId, Record, Started
from controller.scheduler.store import Package
from controller.scheduler.worker import Assignment, JobWorker, Setup, Surroundings, title
from controller.unit import charm_settings
from controller.unit.charm_settings import CharmSettings
from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.status import Cluster, Status
from dbaccessor.support import natural_order, ticks
from dbaccessor.support.sanitize import plain

log = logging.getLogger(__name__)

NAME: Final = "job-manager"

_POLL_SECONDS = 0.5
_IDLE_POLL_SECONDS: Final = 1.0
_UNPACK_AGAIN_SECONDS: Final = 5.0
# How long the others leave a job to the target of a move. The old holder may need four seconds to stop it.
_MOVE_SECONDS = 8.0
_MAX_STATUS_CHARACTERS: Final = 300
_UNPACKING: Final = "its package is being unpacked"
_PROXY: Final = tuple(form for name in ("http", "https", "no") for form in (f"{name}_proxy", f"{name}_proxy".upper()))


@dataclass
class _Running:
    """The engine that this controller runs for one job, and the assignment of its worker."""

    assignment: Assignment
    engine: Engine
    seen: object = None


class JobManager:
    """The worker that runs an engine for each job that this controller may hold.

    `status` returns the status document. `problem` and `note` are for that document.
    """

    def __init__(
        self, models: Models, leases: Manager, launcher: Launcher, state_dir: Path, status: Callable[[], Status]
    ) -> None:
        self.databases = databases = models.databases
        self.mirror = Mirror(databases.database(CONTROLLER), lambda: databases.epoch)
        self.charm = CharmSettings()
        self.problem: str | None = None
        self.note: str | None = None
        self._models = models
        self._leases = leases
        self._cache = launcher.cache
        self._state_dir = state_dir
        self._status = status
        self._around = Surroundings(databases, self.mirror, launcher, state_dir, self.successor)
        self._jobs: dict[JobId, str | None] = {}  # With the model's name.
        self._setups: dict[str, Setup | str] = {}  # Or why the job cannot run here.
        self._definitions: dict[str, tuple[Package, Definition]] = {}
        self._running: dict[JobId, _Running] = {}
        self._limits: dict[str, Limits] = {}
        self._statements = asyncio.Semaphore(MAX_STATEMENTS)
        self._moves: dict[str, float] = {}  # When this controller first saw each move.
        self._idle_since: dict[JobId, float] = {}
        self._unpack_problems: dict[str, str] = {}
        self._charm_problem: str | None = None
        self._overdue = health.Overdue()
        self._is_finishing = False
        self._wake = asyncio.Event()
        leases.namespaces.add(JOB)

    async def run(self) -> None:
        """Run until cancelled. No job has a process when this returns."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._unpack_for_ever())
            while True:
                self._wake.clear()
                try:
                    await self.refresh()
                except errors.DbAccessorError as error:
                    log.debug("the jobs cannot be read: %s", error)
                    self._overdue = health.Overdue()  # This controller would not learn that a run has started.
                self._start_and_stop(group)
                self._judge()
                await ticks.next_tick(_POLL_SECONDS if self._jobs else _IDLE_POLL_SECONDS, self._wake)

    async def refresh(self, *, confirmed: bool = False) -> None:
        """Read which jobs there are, and what they would run with. Raises DbAccessorError."""
        await self.mirror.refresh(confirmed=confirmed)
        if confirmed:
            await self._leases.refresh()
        per_model = any(each.per_model for p in self.mirror.catalogue.packages for each in p.definitions.values())
        models = [entry.model for entry in (await self._models.watched()).values()] if per_model else []
        alive = {m.uuid: m.name for m in models if m.life == ALIVE}
        packages = self.mirror.catalogue.jobs
        if packages:
            self._read_charm_settings()
        self._setups = {name: self._setup(name, package) for name, package in packages.items()}
        self._jobs = {
            JobId(name, uuid): model_name
            for name, package in packages.items()
            for uuid, model_name in (alive.items() if package.definitions[name].per_model else [("", None)])
        }
        self._definitions = {name: (package, package.definitions[name]) for name, package in packages.items()}
        if confirmed:
            self._wake.set()

    def hold_runs_back(self) -> None:
        """Start no further scheduled run here.

        Each scheduled job goes to another controller as soon as it is idle. This stops no process.
        """
        if not self._is_finishing:
            self._wake.set()
        self._is_finishing = True
        for running in self._running.values():
            running.assignment.is_leaving |= running.assignment.setup.definition.is_scheduled

    def allow_runs(self) -> None:
        """Undo `hold_runs_back`."""
        self._is_finishing = False
        self._wake.set()

    def runs_in_progress(self) -> list[str]:
        """Return the titles of the scheduled jobs that have a run on this controller."""
        return [each.assignment.title for each in self._running.values() if each.assignment.scheduled_run]

    def jobs(self) -> dict[JobId, str | None]:
        """Return each job with the name of its model."""
        return self._jobs

    def controllers(self) -> list[str]:
        """Return the controllers that answer."""
        members = (self._status().cluster or Cluster()).members
        return natural_order.sort({member.controller_id for member in members if member.answers})

    def successor(self, controller: str) -> str | None:
        ring = natural_order.sort({controller, *self.controllers()})
        return ring[(ring.index(controller) + 1) % len(ring)] if len(ring) > 1 else None

    def holder(self, job: JobId) -> str:
        return self._leases.holder_of(job.lease)

    def status_of(self, job: JobId) -> JobStatus:
        package, definition = self._definitions[job.name]
        record = self.mirror.record(job)
        holder = self.holder(job)
        now = time.time()
        state, reason = self._state(job, definition, record, holder)
        problem = self._problem_of(job, now)
        failure = record.last_failure if record.failures else None
        next_run = record.due_at(definition, now) if definition.is_scheduled else None
        run = record.running if holder else None
        due_since = next_run if definition.is_scheduled else self._idle_since.get(job)
        return JobStatus(
            job.name,
            self._jobs[job] or "",
            str(package.wheel),
            definition.schedule,
            state,
            reason or problem or "",
            holder,
            problem is not None,
            listing.stamp(record.last_success),
            listing.stamp(record.last_failure.time if record.last_failure else None),
            record.last_failure.error if record.last_failure else "",
            listing.stamp(next_run),
            0 if due_since is None or run is not None else int(max(0.0, now - due_since)),
            job.database,
            listing.stamp(run.time if run else None),
            listing.stamp(failure.run.slot if failure else None),
        )

    def report(self) -> dict[str, Any]:
        return {"jobs": {each.assignment.title: each.engine.report() for each in self._running.values()}}

    def _state(self, job: JobId, definition: Definition, record: Record, holder: str) -> tuple[listing.State, str]:
        if not record.needs_holder:
            return ("stopping" if holder else "paused"), ""
        if not holder and isinstance(setup := self._setups[job.name], str):
            # Unpacking ends by itself, so `move-job` must keep waiting.
            return ("moving" if record.move is not None and setup == _UNPACKING else "waiting"), setup
        if record.move is not None and holder != record.move.to:
            if holder and record.running is not None and definition.is_scheduled:
                return "moving", f"to controller {record.move.to}, when the run in progress has ended"
            return "moving", record.problem or f"to controller {record.move.to}"
        if not holder:
            return "waiting", "no controller has taken its lease yet"
        if record.running is not None:
            is_outdated = definition.is_scheduled and self._is_outdated(job, record.running)
            return "running", "its new version or settings apply from the next run on" if is_outdated else ""
        if (retry := record.next_retry(definition)) is not None and record.problem is not None:
            return "scheduled", f"{record.problem}; attempt {retry.attempt} of {definition.retries + 1} follows"
        return ("scheduled" if definition.is_scheduled else "waiting"), ""

    def _is_outdated(self, job: JobId, run: Started) -> bool:
        """Return whether the run has an old setup. Only its own controller knows which settings it has."""
        if (running := self._running.get(job)) is not None and running.assignment.scheduled_run is not None:
            return running.assignment.scheduled_run != self._setups[job.name]
        return run.digest != self._definitions[job.name][0].digest

    def _read_charm_settings(self) -> None:
        try:
            self.charm = charm_settings.read(self._state_dir)
            self._charm_problem = None
        except (OSError, msgspec.DecodeError) as error:  # msgspec quotes no value.
            self._charm_problem = f"{charm_settings.FILE_NAME} cannot be read: {error}"

    def _setup(self, name: str, package: Package) -> Setup | str:
        definition = package.definitions[name]
        catalogue = self.mirror.catalogue
        digest = package.digest
        given = settings.given(name, definition, catalogue, self.charm)
        try:
            values = definition.resolve({key: each.text for key, each in given.items()})
        except ValueError as error:
            return str(error)
        if (folder := self._cache.find(digest)) is None:
            return self._unpack_problems.get(digest, _UNPACKING)
        proxy = self.charm.proxy or {key: os.environ[key] for key in _PROXY if key in os.environ}
        hidden = [each.text for each in given.values() if each.is_secret]
        hidden += [password for url in proxy.values() for password in redactor.passwords_in(url)]
        return Setup(definition, digest, folder, package.entry_points[name], values, hidden, proxy, catalogue.revision)

    def _start_and_stop(self, group: asyncio.TaskGroup) -> None:
        now = asyncio.get_running_loop().time()
        moves = {}
        for job in {*self._jobs, *self._running}:
            record = self.mirror.record(job)
            running = self._running.get(job)
            setup = self._setups.get(job.name)
            expired = None
            is_for_another = False
            if (move := record.move) is not None:
                if move.id not in self._moves and move.to == self._leases.holder and isinstance(setup, str):
                    log.warning("job %s is moved here, but cannot start yet: %s", job.name, setup)
                moves[move.id] = now if self._is_finishing_run(job) else self._moves.get(move.id, now)
                expired = move.id if now - moves[move.id] >= _MOVE_SECONDS else None
                is_for_another = expired is None and move.to != self._leases.holder
            must_stop = job not in self._jobs or not record.needs_holder
            is_held_back = self._is_finishing and isinstance(setup, Setup) and setup.definition.is_scheduled
            if must_stop or is_for_another or is_held_back or not isinstance(setup, Setup):
                if running is not None:
                    running.assignment.is_leaving = True
                    if must_stop or running.assignment.scheduled_run is None:
                        running.engine.end()
                continue
            if running is None:
                running = self._running[job] = self._new_engine(job, setup)
                group.create_task(self._run_engine(running), name=running.assignment.title)
            running.assignment.setup = setup
            running.assignment.expired_move = expired
            if running.seen != (seen := (record, setup, setup.revision, expired)) or running.assignment.is_leaving:
                running.seen = seen
                running.assignment.is_leaving = False
                running.assignment.changed.set()
        self._moves = moves

    def _is_finishing_run(self, job: JobId) -> bool:
        """Return whether the job has a scheduled run in progress. A move then does not expire."""
        is_scheduled = job in self._jobs and self._definitions[job.name][1].is_scheduled
        return is_scheduled and self._runs(job)

    def _new_engine(self, job: JobId, setup: Setup) -> _Running:
        limits = self._limits.setdefault(job.name, Limits(self._statements))
        assignment = Assignment(job, self._jobs[job], setup, limits)
        worker = Manifold(lambda get: JobWorker(assignment, responsibility(get), self._around))
        table = {
            "lease-manager": lend(self._leases),
            "is-responsible": singular("lease-manager", job.lease, self._leases.timing.duration_seconds),
            f"job-{job.name}": is_responsible()(worker),
        }
        return _Running(assignment, Engine(table))

    async def _run_engine(self, running: _Running) -> None:
        job = running.assignment.job
        try:
            await running.engine.run()
            with contextlib.suppress(errors.DbAccessorError):  # The lease manager then frees the lease later.
                await self._leases.revoke(job.lease)
        finally:
            del self._running[job]
        if job not in self._jobs:
            self.databases.forget(job.database)

    async def _unpack_for_ever(self) -> None:
        database = self.databases.database(CONTROLLER)
        loop = asyncio.get_running_loop()
        again_at = 0.0
        while True:
            packages = {package.digest: package for package in self.mirror.catalogue.packages}
            for digest, package in packages.items():
                if self._cache.find(digest) or (digest in self._unpack_problems and loop.time() < again_at):
                    continue

                async def contents(package: Package = package) -> list[bytes]:
                    return [await store.WHEELS.content(database, wheel) for wheel in package.wheels]

                try:
                    await self._cache.fill(digest, contents)
                    self._unpack_problems.pop(digest, None)
                except (errors.DbAccessorError, OSError) as error:
                    self._unpack_problems[digest] = f"{package.wheel} cannot be unpacked: {error}"
                    again_at = loop.time() + _UNPACK_AGAIN_SECONDS
                self._wake.set()
            in_use = {setup.digest for each in self._running.values() if (setup := each.assignment.scheduled_run)}
            with contextlib.suppress(OSError):
                await self._cache.sweep({*packages, *in_use})
            await ticks.next_tick(_POLL_SECONDS if packages else _IDLE_POLL_SECONDS)

    def _judge(self) -> None:
        now = time.time()
        idle = (job for job in self._jobs if not self.mirror.record(job).is_paused and not self._runs(job))
        self._idle_since = {job: self._idle_since.get(job, now) for job in idle}
        busy = {job.name for job in self._jobs if self._runs(job)}  # The copies of a job wait for each other.
        waiting = (job for job in self._idle_since if job.name not in busy and self.holder(job))
        states = {job: (self._definitions[job.name][1], self.mirror.record(job)) for job in waiting}
        self._overdue.observe(states, now, time.monotonic())
        problem, *others = *self._problems(now), None
        more = f" (and {len(others) - 1} more: see the list of jobs)" if len(others) > 1 else ""
        unused = next(settings.unused(self.mirror.catalogue, self.charm), None) if self._jobs else None
        self.problem = problem and plain(problem, _MAX_STATUS_CHARACTERS - len(more)) + more
        self.note = unused and plain(unused, _MAX_STATUS_CHARACTERS)

    def _runs(self, job: JobId) -> bool:
        return self.mirror.record(job).running is not None and bool(self.holder(job))

    def _problem_of(self, job: JobId, now: float) -> str | None:
        if job in self._overdue.jobs:
            return f"is due, but controller {self.holder(job)} does not start it: compare the controllers' clocks"
        return health.problem(self._definitions[job.name][1], self.mirror.record(job), now)

    def _problems(self, now: float) -> Iterator[str]:
        if self._jobs and self._charm_problem is not None:
            yield self._charm_problem
        for job, model_name in self._jobs.items():
            record = self.mirror.record(job)
            setup = self._setups[job.name]
            named = title(job.name, model_name)
            if record.is_paused:
                continue
            if (problem := self._problem_of(job, now)) is not None:
                yield f"{named} {problem}"
            if isinstance(setup, str) and setup != _UNPACKING:
                yield f"{named} waits: {setup}"
        for running in self._running.values():
            for failure in running.engine.failures().values():
                yield f"the worker of {running.assignment.title} has failed: {failure.reason}"
