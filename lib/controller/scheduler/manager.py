"""The job-manager: the worker on every controller that decides which jobs this controller competes for.

For each such job, it runs a small dependency engine. That engine claims the job's lease, and runs the job's `worker`
while it holds the lease. So a job runs on one controller, and another takes over when that one fails.

To give up a job, the manager stops its dependency engine, which first stops the job's process and then releases the
lease. A pause or a removal does this immediately. A move or a planned stop first lets a scheduled run finish.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from controller.domain import paused_copy
from controller.domain.models.model import ALIVE
from controller.domain.models.service import Models
from controller.engine import Engine, Manifold, lend
from controller.jobs.definition import Definition
from controller.leases import Manager, is_responsible, responsibility, singular
from controller.leases.lease import JOB
from controller.scheduler import health, overview, settings
from controller.scheduler.launcher import Launcher
from controller.scheduler.limits import MAX_STATEMENTS, Limits
from controller.scheduler.listing import JobStatus
from controller.scheduler.mirror import Mirror
from controller.scheduler.records import JobId, Move, Record
from controller.scheduler.run_setup import Obstacle, Setup, make_setup
from controller.scheduler.store import Package
from controller.scheduler.unpacking import Unpacker
from controller.scheduler.worker import Assignment, JobWorker, Services, title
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
_IDLE_POLL_SECONDS: Final = 1.0  # The interval while no job is installed.
# After a move, the other controllers leave the job to the target for this long. Then the move expires, and any of them
# may take the job. The old holder alone may need four seconds to stop it.
_MOVE_SECONDS = 8.0
_MAX_STATUS_CHARACTERS: Final = 300


@dataclass
class _JobEngine:
    """The dependency engine that this controller runs for one job, and the assignment of the worker in it.

    `announced` is the state of the job when the worker was last woken.
    """

    assignment: Assignment
    engine: Engine
    announced: object = None


class JobManager:
    """The worker that runs a dependency engine for each job that this controller may hold.

    `status` returns the member's status, which shows which controllers are responding. The `problem` and `note`
    attributes are for the unit's status: the first problem with a job, and the first setting that no job uses.
    """

    def __init__(
        self, models: Models, leases: Manager, launcher: Launcher, state_dir: Path, status: Callable[[], Status]
    ) -> None:
        self.databases = models.databases
        self.mirror = Mirror(self.databases.database(CONTROLLER), epoch=lambda: self.databases.epoch)
        self.charm = CharmSettings()
        self.problem: str | None = None
        self.note: str | None = None
        self._models = models
        self._leases = leases
        self._state_dir = state_dir
        self._status = status
        self._wake = asyncio.Event()
        self._unpacker = Unpacker(launcher.cache, self.databases.database(CONTROLLER), on_attempt=self._wake.set)
        self._services = Services(
            databases=self.databases,
            mirror=self.mirror,
            launcher=launcher,
            state_dir=state_dir,
            successor=self.successor,
        )
        # `refresh` replaces these three together. The keys of the last two are the names of the jobs.
        self._jobs: dict[JobId, str | None] = {}
        self._packages: dict[str, Package] = {}
        self._setups: dict[str, Setup | Obstacle] = {}
        self._charm_problem: str | None = None
        self._engines: dict[JobId, _JobEngine] = {}
        self._limits: dict[str, Limits] = {}
        self._all_statements = asyncio.Semaphore(MAX_STATEMENTS)
        self._move_began_at: dict[str, float] = {}  # The key is the id of the move.
        self._idle_since: dict[JobId, float] = {}
        self._overdue = health.OverdueJobs()
        self._holds_runs_back = False
        leases.namespaces.add(JOB)

    async def run(self) -> None:
        """Run until cancelled. When this method exits, no job has a process on this controller."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_packages_unpacked())
            while True:
                self._wake.clear()
                try:
                    await self.refresh()
                except errors.DbAccessorError as error:
                    log.debug("cannot read the jobs: %s", error)
                    # This controller can't currently see whether runs start, so it must not report any job as overdue.
                    self._overdue = health.OverdueJobs()
                self._start_and_stop_engines(group)
                self._observe_idle_jobs()
                self._update_unit_status()
                await ticks.next_tick(_POLL_SECONDS if self._jobs else _IDLE_POLL_SECONDS, self._wake)

    async def refresh(self, *, confirmed: bool = False) -> None:
        """Read the installed jobs and compute their setups. Raises DbAccessorError.

        With `confirmed`, the read is linearizable and includes the leases, as needed for the response to a command.
        """
        await self.mirror.refresh(confirmed=confirmed)
        if confirmed:
            await self._leases.refresh()
        model_names: dict[str, str] = {}
        if any(definition.per_model for definition in self.mirror.catalogue.definitions.values()):
            model_names = await self._read_living_models()
        catalogue = self.mirror.catalogue
        self._packages = catalogue.jobs
        if self._packages:
            self._read_charm_settings()
        self._setups = {name: make_setup(name, catalogue, self.charm, self._unpacker) for name in self._packages}
        self._jobs = _list_jobs(catalogue.definitions, model_names)
        if confirmed:
            self._wake.set()

    def hold_runs_back(self) -> None:
        """Stop starting scheduled runs on this controller, because it is about to shut down.

        No process is stopped. Each scheduled job moves to another controller as soon as its run has finished.
        """
        if not self._holds_runs_back:
            self._wake.set()
        self._holds_runs_back = True
        for job_engine in self._engines.values():
            if job_engine.assignment.setup.definition.is_scheduled:
                job_engine.assignment.is_leaving = True

    def allow_runs(self) -> None:
        """Undo `hold_runs_back`."""
        self._holds_runs_back = False
        self._wake.set()

    def runs_in_progress(self) -> list[str]:
        """Return the titles of the scheduled jobs that have a run on this controller."""
        assignments = [job_engine.assignment for job_engine in self._engines.values()]
        return [assignment.title for assignment in assignments if assignment.scheduled_run is not None]

    def jobs(self) -> dict[JobId, str | None]:
        """Return each job, with the name of its model, or with None if it runs once for the cluster."""
        return self._jobs

    def controllers(self) -> list[str]:
        """Return the ids of the responding controllers, in ascending order."""
        cluster = self._status().cluster or Cluster()
        return natural_order.sort({member.controller_id for member in cluster.members if member.answers})

    def successor(self, controller: str) -> str | None:
        """Return the next responding controller in id order, wrapping around, or None if there is no other."""
        ring = natural_order.sort({controller, *self.controllers()})
        if len(ring) == 1:
            return None
        return ring[(ring.index(controller) + 1) % len(ring)]

    def holder(self, job: JobId) -> str:
        """Return the id of the controller that holds the job's lease, or "" if none does."""
        # A paused copy starts with the original's leases.
        return "" if self.mirror.catalogue.is_paused_copy else self._leases.holder_of(job.lease)

    def status_of(self, job: JobId) -> JobStatus:
        now = time.time()
        job_engine = self._engines.get(job)
        facts = overview.JobFacts(
            job=job,
            model_name=self._jobs[job],
            package=self._packages[job.name],
            record=self.mirror.record(job),
            holder=self.holder(job),
            setup=self._setups[job.name],
            setup_of_own_run=None if job_engine is None else job_engine.assignment.scheduled_run,
            idle_since=self._idle_since.get(job),
            problem=self._problem_of(job, now),
        )
        return overview.describe(facts, now)

    def report(self) -> dict[str, Any]:
        reports = {job_engine.assignment.title: job_engine.engine.report() for job_engine in self._engines.values()}
        return {"jobs": reports}

    def _definition_of(self, job: JobId) -> Definition:
        return self._packages[job.name].definitions[job.name]

    def _is_running_anywhere(self, job: JobId) -> bool:
        return self.mirror.record(job).running is not None and self.holder(job) != ""

    async def _read_living_models(self) -> dict[str, str]:
        """Return the name of each model that is not being destroyed, by its uuid."""
        entries = await self._models.watched()
        return {entry.model.uuid: entry.model.name for entry in entries.values() if entry.model.life == ALIVE}

    def _read_charm_settings(self) -> None:
        try:
            self.charm = charm_settings.read(self._state_dir)
            self._charm_problem = None
        except (OSError, msgspec.DecodeError) as error:  # msgspec's messages quote no value, so they show no secret.
            self._charm_problem = f"{charm_settings.FILE_NAME} cannot be read: {error}"

    async def _keep_packages_unpacked(self) -> None:
        while True:
            packages = self.mirror.catalogue.packages
            await self._unpacker.unpack_missing(packages)
            digests_in_use = {package.digest for package in packages}
            for job_engine in self._engines.values():
                if job_engine.assignment.scheduled_run is not None:  # It may still use a package that was replaced.
                    digests_in_use.add(job_engine.assignment.scheduled_run.digest)
            await self._unpacker.delete_unused(digests_in_use)
            await ticks.next_tick(_POLL_SECONDS if packages else _IDLE_POLL_SECONDS)

    def _start_and_stop_engines(self, group: asyncio.TaskGroup) -> None:
        records = {job: self.mirror.record(job) for job in {*self._jobs, *self._engines}}
        with_expired_move = self._find_expired_moves(records)
        for job, record in records.items():
            setup = self._setups.get(job.name)
            has_move_expired = job in with_expired_move
            pending_move = None if has_move_expired else record.move
            if job not in self._jobs or not record.needs_holder:  # The job was removed or paused.
                self._give_up(job, lets_run_finish=False)
            elif not isinstance(setup, Setup) or self._must_leave_to_others(setup, pending_move):
                self._give_up(job, lets_run_finish=True)
            else:
                if job not in self._engines:
                    self._start_engine(job, setup, group)
                _update_assignment(self._engines[job], record, setup, has_move_expired=has_move_expired)

    def _find_expired_moves(self, records: dict[JobId, Record]) -> set[JobId]:
        """Note when each move began, and return the jobs that the target of their move has not taken in time."""
        now = asyncio.get_running_loop().time()
        began_at = {}
        expired = set()
        for job, record in records.items():
            move = record.move
            if move is None:
                continue
            setup = self._setups.get(job.name)
            is_new = move.id not in self._move_began_at
            if is_new and move.to == self._leases.holder and isinstance(setup, Obstacle):
                log.warning("job %s was moved here but cannot start yet: %s", job.name, setup.reason)
            # The target cannot take the job while a scheduled run is finishing, so that time does not count.
            is_scheduled = job in self._jobs and self._definition_of(job).is_scheduled
            if is_new or (is_scheduled and self._is_running_anywhere(job)):
                began_at[move.id] = now
            else:
                began_at[move.id] = self._move_began_at[move.id]
            if now - began_at[move.id] >= _MOVE_SECONDS:
                expired.add(job)
        self._move_began_at = began_at
        return expired

    def _must_leave_to_others(self, setup: Setup, pending_move: Move | None) -> bool:
        if self._holds_runs_back and setup.definition.is_scheduled:
            return True
        return pending_move is not None and pending_move.to != self._leases.holder

    def _give_up(self, job: JobId, *, lets_run_finish: bool) -> None:
        """Stop the job's dependency engine. If a scheduled run may finish first, a later call stops it."""
        job_engine = self._engines.get(job)
        if job_engine is None:
            return
        job_engine.assignment.is_leaving = True
        if not lets_run_finish or job_engine.assignment.scheduled_run is None:
            job_engine.engine.end()

    def _start_engine(self, job: JobId, setup: Setup, group: asyncio.TaskGroup) -> None:
        limits = self._limits.setdefault(job.name, Limits(self._all_statements))
        assignment = Assignment(job=job, model_name=self._jobs[job], setup=setup, limits=limits)
        worker = Manifold(lambda get: JobWorker(assignment, responsibility(get), self._services))
        manifolds = {
            "lease-manager": lend(self._leases),
            "is-responsible": singular("lease-manager", job.lease, self._leases.timing.duration_seconds),
            f"job-{job.name}": is_responsible()(worker),
        }
        engine = Engine(manifolds)
        self._engines[job] = _JobEngine(assignment, engine)
        group.create_task(self._run_engine(job, engine), name=assignment.title)

    async def _run_engine(self, job: JobId, engine: Engine) -> None:
        try:
            await engine.run()
            with contextlib.suppress(errors.DbAccessorError):  # The lease manager then frees the lease later.
                await self._leases.revoke(job.lease)
        finally:
            del self._engines[job]
        if job not in self._jobs:
            self.databases.forget(job.database)  # This only closes the connections. The database stays.

    def _observe_idle_jobs(self) -> None:
        """Update `_idle_since`, and the set of overdue jobs."""
        now = time.time()
        running = {job for job in self._jobs if self._is_running_anywhere(job)}
        idle = [job for job in self._jobs if job not in running and not self.mirror.record(job).is_paused]
        self._idle_since = {job: self._idle_since.get(job, now) for job in idle}
        # The models of one job share its limits. While one of them runs, the others may just be waiting for their turn.
        busy_names = {job.name for job in running}
        could_start = {
            job: (self._definition_of(job), self.mirror.record(job))
            for job in idle
            if job.name not in busy_names and self.holder(job)
        }
        self._overdue.observe(could_start, now=now, monotonic=time.monotonic())

    def _update_unit_status(self) -> None:
        if self.mirror.catalogue.is_paused_copy:
            # After a disaster, the copy is the real cluster, and its waiting jobs must raise an alert.
            self.problem, self.note = (paused_copy.REASON, None) if self._jobs else (None, paused_copy.REASON)
            return
        self.problem = _summarize(list(self._find_problems(time.time())))
        unused_settings = list(settings.unused(self.mirror.catalogue, self.charm)) if self._jobs else []
        self.note = plain(unused_settings[0], _MAX_STATUS_CHARACTERS) if unused_settings else None

    def _problem_of(self, job: JobId, now: float) -> str | None:
        if job in self._overdue.jobs:
            return f"is due, but controller {self.holder(job)} has not started it: compare the controllers' clocks"
        return health.problem(self._definition_of(job), self.mirror.record(job), now)

    def _find_problems(self, now: float) -> Iterator[str]:
        """Yield a description of each problem with a job that is not paused."""
        if self._jobs and self._charm_problem is not None:
            yield self._charm_problem
        cluster = None
        for job, model_name in self._jobs.items():
            if self.mirror.record(job).is_paused:
                continue
            problem = self._problem_of(job, now)
            if problem is not None:
                cluster = cluster or self._status().cluster or Cluster()
                yield f"{title(job.name, model_name)} {_with_unit_name(problem, cluster)}"
            setup = self._setups[job.name]
            if isinstance(setup, Obstacle) and not setup.is_temporary:
                yield f"{title(job.name, model_name)} is waiting: {setup.reason}"
        for job_engine in self._engines.values():
            for failure in job_engine.engine.failures().values():
                yield f"the worker for {job_engine.assignment.title} failed: {failure.reason}"


def _list_jobs(definitions: dict[str, Definition], model_names: dict[str, str]) -> dict[JobId, str | None]:
    """Return each job with the name of its model. A job with `per_model` appears once for each model."""
    jobs: dict[JobId, str | None] = {}
    for name, definition in definitions.items():
        if definition.per_model:
            for uuid, model_name in model_names.items():
                jobs[JobId(name, uuid)] = model_name
        else:
            jobs[JobId(name)] = None
    return jobs


def _update_assignment(job_engine: _JobEngine, record: Record, setup: Setup, *, has_move_expired: bool) -> None:
    """Give a worker the current setup, and wake it if anything that concerns it has changed."""
    assignment = job_engine.assignment
    assignment.setup = setup
    assignment.expired_move = None
    if record.move is not None and has_move_expired:
        assignment.expired_move = record.move.id
    state = (record, setup, setup.revision, assignment.expired_move)
    if state != job_engine.announced or assignment.is_leaving:
        job_engine.announced = state
        assignment.is_leaving = False
        assignment.changed.set()


def _with_unit_name(problem: str, cluster: Cluster) -> str:
    """Name the controller by its Juju unit. Any later mention is part of the job's own error, and stays as it is."""
    return re.sub(r"\bcontroller (\d+)", lambda name: cluster.units.get(name[1], name[0]), problem, count=1)


def _summarize(problems: list[str]) -> str | None:
    """Return one line for the unit's status, with the first problem and the number of the others."""
    if not problems:
        return None
    more = f" (and {len(problems) - 1} more: see the list of jobs)" if len(problems) > 1 else ""
    return plain(problems[0], _MAX_STATUS_CHARACTERS - len(more)) + more
