"""A job's worker, which runs on the lease holder, starts each run that is due, and records its outcome.

Two ordering rules uphold the job's guarantees:

- A run is recorded, with its slot, before its process starts. That write is fenced by the lease. So no slot starts
  twice, and the next holder finds a run that was cut short.
- The worker ends only after the run's process, and the lease is freed only after the worker has ended. So two
  controllers never run the job at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from controller.domain.history import events
from controller.domain.models import store as model_store
from controller.jobs.messages import Ending, Order
from controller.leases import Responsibility
from controller.node import Databases
from controller.scheduler import broker, patches, records, runs, store
from controller.scheduler.launcher import Launcher
from controller.scheduler.limits import Limits
from controller.scheduler.mirror import Mirror
from controller.scheduler.records import Ended, JobId, Record, Started
from controller.scheduler.run_setup import Setup
from controller.scheduler.store import StoredRecord
from controller.transactor import until_done
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

log = logging.getLogger(__name__)

# The worker never sleeps longer than this, because the wall clock may be changed in the meantime.
_MAX_SLEEP_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 0.1
# The deadline for one attempt at a write. The worker retries for as long as it holds the lease.
_ATTEMPT_SECONDS: Final = 2.0
_UNEXPECTED_RETURN: Final = "it returned, but a job without `every` or `cron` must run until it is stopped"


@dataclass
class Assignment:
    """The state that the manager shares with a job's worker. The manager sets `changed` to wake the worker.

    - `setup`: what the next run gets
    - `expired_move`: the id of a move whose target has not taken the job in time
    - `is_leaving`: True if the worker must start no further run
    - `scheduled_run`: the setup of the scheduled run in progress. Only this field is written by the worker. It is set
      before the run's start is recorded, and until its end is recorded.
    """

    job: JobId
    model_name: str | None
    setup: Setup
    limits: Limits
    expired_move: str | None = None
    is_leaving: bool = False
    scheduled_run: Setup | None = None
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def title(self) -> str:
        return title(self.job.name, self.model_name)


@dataclass(frozen=True)
class Services:
    """What the workers of all jobs share. `successor` is `JobManager.successor`."""

    databases: Databases
    mirror: Mirror
    launcher: Launcher
    state_dir: Path
    successor: Callable[[str], str | None]


def title(name: str, model_name: str | None) -> str:
    """Return the name that messages use for a job."""
    if model_name:
        return f"job {name} of model {model_name}"
    return f"job {name}"


class JobWorker:
    """Starts the runs of one job while this controller holds its `lease`. `run` raises Lost and Fenced."""

    def __init__(self, assignment: Assignment, lease: Responsibility, services: Services) -> None:
        self._assignment = assignment
        self._job = assignment.job
        self._lease = lease
        self._services = services
        self._controller_database = lease.fenced(services.databases.database(CONTROLLER))
        self._patched_digest = ""  # The job's database has the schema of the package with this digest.
        self._is_cancelled = False

    async def run(self) -> None:
        epoch = str(self._services.databases.epoch)
        definition = self._assignment.setup.definition

        def adopt(record: Record) -> Record:
            return self._without_finished_move(record.adopt(definition, epoch, time.time()))

        await self._change_record(adopt)
        while True:
            await self._wait_until_due()
            if self._assignment.setup.definition.is_scheduled:
                async with self._assignment.limits.runs:
                    await self._run_shielded()
            else:
                await self._run_shielded()

    def report(self) -> dict[str, Any]:
        return {"running": self._services.mirror.record(self._job).running is not None}

    def _without_finished_move(self, record: Record) -> Record:
        """Return the record without its move, if that has reached this controller or has expired."""
        move = record.move
        if move is not None and (move.to == self._lease.holder or move.id == self._assignment.expired_move):
            return replace(record, move=None)
        return record

    async def _wait_until_due(self) -> None:
        setup_at_start = self._assignment.setup
        waiting_since = asyncio.get_running_loop().time()
        while True:
            self._assignment.changed.clear()
            record = self._services.mirror.record(self._job)
            if self._without_finished_move(record) != record:
                record = await self._change_record(self._without_finished_move)
            seconds = self._seconds_until_due(record, setup_at_start, waiting_since)
            if seconds <= 0:
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(seconds, _MAX_SLEEP_SECONDS)):
                    await self._assignment.changed.wait()

    def _seconds_until_due(self, record: Record, setup_at_start: Setup, waiting_since: float) -> float:
        setup = self._assignment.setup
        if self._assignment.is_leaving or not record.may_start:
            return math.inf
        if record.is_requested:
            return 0.0
        if setup.definition.is_scheduled:
            now = time.time()
            return record.due_at(setup.definition, now) - now
        if setup != setup_at_start:  # The operator may have repaired the job, so the backoff ends.
            return 0.0
        return waiting_since + record.restart_delay_seconds(setup.digest) - asyncio.get_running_loop().time()

    async def _run_shielded(self) -> None:
        """Perform one run in its own task. If this worker is cancelled, stop the run and wait for that task.

        This ensures that the run's process is gone, and its outcome recorded, before the lease is released.
        """
        if self._assignment.is_leaving:
            return
        setup = self._assignment.setup
        self._assignment.scheduled_run = setup if setup.definition.is_scheduled else None
        task = asyncio.create_task(self._run_once(setup), name=self._assignment.title)
        try:
            await asyncio.wait([task])  # From Python 3.14 on, asyncio.shield would log a lost lease as an error.
            task.result()
        finally:
            self._is_cancelled = not task.done()
            try:
                await asyncio.gather(task, return_exceptions=True)
            finally:
                self._assignment.scheduled_run = None

    async def _run_once(self, setup: Setup) -> None:
        """Record the start of a run, carry it out, and record its end. Do nothing if no run turns out to be due."""
        definition = setup.definition
        run_id = secrets.token_hex(8)

        def start(record: Record) -> Record:
            if self._is_cancelled or self._assignment.is_leaving:
                return record
            run = Started(id=run_id, controller=self._lease.holder, digest=setup.digest, time=time.time())
            return record.start(definition, run)

        record = await self._change_record(start, required_setup=setup)
        run = record.running
        if run is None or run.id != run_id:
            await asyncio.sleep(_POLL_SECONDS)  # The mirror or the setup is out of date, and needs a moment.
            return
        ending = await self._prepare_database(setup)
        if ending is None:
            ending = await self._launch(setup, record, run)
        ended = self._to_ended(run, ending, setup)
        successor = self._services.successor(self._lease.holder)
        await self._change_record(lambda record: record.end(definition, ended, successor), output=ending.output)

    async def _prepare_database(self, setup: Setup) -> Ending | None:
        """Create and patch the job's database, once for each package. If that fails, return the run's ending."""
        if self._patched_digest == setup.digest:
            return None
        task = asyncio.ensure_future(until_done(lambda: self._create_and_patch_database(setup)))
        while not task.done():
            await asyncio.wait([task], timeout=_POLL_SECONDS)
            if self._must_stop(setup):
                task.cancel()
        try:
            task.result()
        except asyncio.CancelledError:
            return Ending(error="it was told to stop", was_stopped=True)
        except errors.DbAccessorError as error:
            return Ending(error=plain(f"its database cannot be patched: {error}", MAX_REASON_CHARACTERS))
        self._patched_digest = setup.digest
        return None

    async def _create_and_patch_database(self, setup: Setup) -> None:
        databases = self._services.databases
        job = self._job

        async def require_model(tx: Transaction) -> None:
            if job.model:
                await model_store.require_database(tx, job.model)

        self._lease.check()
        await databases.create(job.database, provided=require_model)
        database = self._lease.fenced(databases.database(job.database))
        await patches.apply(database, setup.definition, broker.TRANSACTION_SECONDS)

    async def _launch(self, setup: Setup, record: Record, run: Started) -> Ending:
        """Run the job's process, and serve its SQL statements until it is gone."""
        returned = asyncio.Event()
        # A success can be certain before the process ends. This task then records it.
        if setup.definition.is_scheduled:
            recording = asyncio.create_task(self._record_return(run, returned))
        else:
            recording = asyncio.create_task(self._record_recovery(after_seconds=record.recovery_seconds))
        database = self._lease.fenced(self._services.databases.database(self._job.database))
        try:
            async with broker.serving(database, self._assignment.limits, self._job.name) as dial:
                return await self._services.launcher.run(
                    self._make_order(setup, record, run),
                    dial,
                    seconds_left=lambda: self._lease.seconds_left,
                    must_stop=lambda: self._must_stop(setup),
                    on_return=returned.set,
                )
        finally:
            recording.cancel()
            await asyncio.gather(recording, return_exceptions=True)

    def _make_order(self, setup: Setup, record: Record, run: Started) -> Order:
        return Order(
            folder=str(setup.folder),
            entry_points={self._job.name: setup.entry_point},
            name=self._job.name,
            settings=setup.settings,
            hidden=setup.hidden,
            environment=setup.environment,
            slot=run.slot,
            previous=None if record.last is None else record.last.outcome,
            controller=self._lease.holder,
            model=self._assignment.model_name,
            timeout_seconds=setup.definition.timeout_seconds,
            memory_mib=setup.definition.memory_mib,
            attempt=run.attempt,
        )

    async def _record_return(self, run: Started, returned: asyncio.Event) -> None:
        """Record that a scheduled run has returned, so that it is not repeated if this controller is lost now."""
        await returned.wait()
        await self._change_record(lambda record: record.note_return(run.id))

    async def _record_recovery(self, after_seconds: float) -> None:
        """Record a success for a job without a schedule, once it has run for long enough."""
        await asyncio.sleep(after_seconds)
        await self._change_record(lambda record: record.note_success(time.time()))

    def _must_stop(self, setup: Setup) -> bool:
        return self._is_cancelled or self._must_restart(setup)

    def _must_restart(self, setup: Setup) -> bool:
        return not setup.definition.is_scheduled and self._assignment.setup != setup

    def _to_ended(self, run: Started, ending: Ending, setup: Setup) -> Ended:
        """Convert the supervisor's response into the outcome to record."""
        now = time.time()
        if ending.error is None:
            if setup.definition.is_scheduled:
                error = records.describe_cut_off(ending.cut_off) if ending.cut_off else ""
                return Ended(run=run, outcome="succeeded", time=now, error=error)
            return Ended(run=run, outcome="failed", time=now, error=_UNEXPECTED_RETURN)
        if not ending.was_stopped:
            return Ended(run=run, outcome="failed", time=now, error=ending.error)
        reason = "its package or settings have changed" if self._must_restart(setup) else ending.error
        return Ended(run=run, outcome="interrupted", time=now, error=reason)

    async def _change_record(
        self, change: Callable[[Record], Record], *, required_setup: Setup | None = None, output: str = ""
    ) -> Record:
        """Apply an idempotent change to the job's record, and return the new record. Retry as long as the lease lasts.

        With `required_setup`, nothing is changed if a package or a setting has changed since that setup was made.
        `output` belongs to the run that the change ends.
        """
        event_text: str | None = None

        def change_and_note_event(before: Record) -> Record:
            nonlocal event_text
            after, text = records.with_event(before, change(before), time.time())
            # If the transaction is repeated after it has committed, the repetition finds no change, and so no text.
            event_text = text or event_text
            return after

        async def write(tx: Transaction) -> StoredRecord:
            if required_setup is not None and await store.revision(tx) != required_setup.revision:
                return await store.read_record(tx, self._job)
            definition = (required_setup or self._assignment.setup).definition
            return await runs.change_record(tx, self._job, definition, change_and_note_event, output=output)

        async with self._assignment.limits.record_writes:
            stored = await until_done(lambda: self._controller_database.run(write, deadline_seconds=_ATTEMPT_SECONDS))
        self._services.mirror.remember(self._job, stored)
        if event_text is not None:
            sentence = f"{self._assignment.title} {event_text}"
            log.warning("%s", sentence)
            events.spool(self._services.state_dir, events.new(events.Kind.JOB, sentence))
        return stored.record
