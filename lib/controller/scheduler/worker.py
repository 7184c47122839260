"""The worker of one job, on the controller that holds its lease: starts each run that is due, and records its end.

A run is recorded with its slot before its process starts, behind the fence. So no slot starts twice, and the next
holder finds a run that was cut short. The worker ends only after the process, and the lease is freed only after that.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from controller.domain.history import events
from controller.domain.models import store as model_store
from controller.jobs.definition import Definition, Setting
from controller.jobs.messages import Ending, Order
from controller.leases import Responsibility
from controller.node import Databases
from controller.scheduler import broker, patches, records, runs, store
from controller.scheduler.launcher import Launcher
from controller.scheduler.limits import Limits
from controller.scheduler.mirror import Mirror
from controller.scheduler.records import Ended, JobId, Record, Started
from controller.transactor import until_done
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

log = logging.getLogger(__name__)

# The wall clock may be set while the worker sleeps.
_MAX_SLEEP_SECONDS: Final = 5.0
_AGAIN_SECONDS: Final = 0.1
_ATTEMPT_SECONDS: Final = 2.0
_RETURNED: Final = "it has returned, but a job without `every` or `cron` must run until it is stopped"


@dataclass(frozen=True, repr=False)
class Setup:
    """All that a run gets, as of the catalogue's `revision`.

    If the setup changes, a job without a schedule is restarted. A scheduled run finishes with the old one.
    """

    definition: Definition
    digest: str
    folder: Path
    entry_point: str
    settings: dict[str, Setting]
    hidden: list[str]
    environment: dict[str, str]
    revision: int = field(compare=False)


@dataclass
class Assignment:
    """What the manager tells a job's worker. It sets `changed` whenever the worker should look again."""

    job: JobId
    model_name: str | None
    setup: Setup
    limits: Limits
    expired_move: str | None = None  # The id of a move whose target has not taken the job in time.
    is_leaving: bool = False  # The worker must start no further run.
    scheduled_run: Setup | None = None  # The worker sets this from before such a run until its end is recorded.
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def title(self) -> str:
        return title(self.job.name, self.model_name)


@dataclass(frozen=True)
class Surroundings:
    """What all workers share. `successor` returns the next controller that answers, None if there is no other."""

    databases: Databases
    mirror: Mirror
    launcher: Launcher
    state_dir: Path
    successor: Callable[[str], str | None]


def title(name: str, model_name: str | None) -> str:
    return f"job {name}{f' of model {model_name}' if model_name else ''}"


class JobWorker:
    """Starts one job's runs while this controller holds its lease. Raises Lost and Fenced."""

    def __init__(self, assignment: Assignment, held: Responsibility, around: Surroundings) -> None:
        self._assignment = assignment
        self._job = assignment.job
        self._held = held
        self._around = around
        self._controller = held.fenced(around.databases.database(CONTROLLER))
        self._patched = ""
        self._is_cancelled = False

    async def run(self) -> None:
        epoch = str(self._around.databases.epoch)
        definition = self._assignment.setup.definition
        await self._change(lambda record: self._arrive(record.adopt(definition, epoch, time.time())))
        while True:
            await self._until_due()
            setup = self._assignment.setup
            async with self._assignment.limits.runs if setup.definition.is_scheduled else contextlib.nullcontext():
                if not self._assignment.is_leaving:
                    await self._run_shielded(self._assignment.setup)

    async def _run_shielded(self, setup: Setup) -> None:
        """Run once in a task of its own, so that a stop can wait for the run's process and for its record."""
        self._assignment.scheduled_run = setup if setup.definition.is_scheduled else None
        run = asyncio.create_task(self._run_once(setup), name=self._assignment.title)
        try:
            await asyncio.shield(run)
        finally:
            self._is_cancelled = not run.done()
            try:
                await asyncio.gather(run, return_exceptions=True)
            finally:
                self._assignment.scheduled_run = None

    def report(self) -> dict[str, Any]:
        return {"running": self._around.mirror.record(self._job).running is not None}

    def _arrive(self, record: Record) -> Record:
        """End a move that has reached this controller, or that has expired."""
        move = record.move
        is_over = move is not None and (move.to == self._held.holder or move.id == self._assignment.expired_move)
        return replace(record, move=None) if is_over else record

    async def _until_due(self) -> None:
        loop = asyncio.get_running_loop()
        first = self._assignment.setup
        since = loop.time()
        while True:
            self._assignment.changed.clear()
            record = self._around.mirror.record(self._job)
            setup = self._assignment.setup
            if self._arrive(record) != record:
                record = await self._change(self._arrive)
            if self._assignment.is_leaving or not record.may_start:
                seconds = _MAX_SLEEP_SECONDS
            elif record.is_requested:
                return
            elif setup.definition.is_scheduled:
                now = time.time()
                seconds = record.due_at(setup.definition, now) - now
            else:
                seconds = since + record.delay_seconds(setup.digest) - loop.time() if setup == first else 0.0
            if seconds <= 0:
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(seconds, _MAX_SLEEP_SECONDS)):
                    await self._assignment.changed.wait()

    async def _run_once(self, setup: Setup) -> None:
        definition = setup.definition
        run_id = secrets.token_hex(8)

        def start(record: Record) -> Record:
            run = Started(run_id, self._held.holder, setup.digest, time.time())
            return record if self._is_cancelled or self._assignment.is_leaving else record.start(definition, run)

        record = await self._change(start, only_with=setup)
        if (run := record.running) is None or run.id != run_id:
            await asyncio.sleep(_AGAIN_SECONDS)  # The mirror is behind the database.
            return
        ending = await self._prepare(setup) or await self._launch(setup, record, run)
        if ending.error is None and not definition.is_scheduled:
            ending = Ending(_RETURNED, output=ending.output)
        ended = self._outcome(run, ending, setup)
        successor = self._around.successor(self._held.holder)
        await self._change(lambda record: record.end(definition, ended, successor), output=ending.output)

    async def _prepare(self, setup: Setup) -> Ending | None:
        """Create and patch the job's database. Return the end of the run if that fails."""
        databases = self._around.databases
        job = self._job

        async def provided(tx: Transaction) -> None:
            if job.model:
                await model_store.require_database(tx, job.model)

        async def prepare() -> None:
            self._held.check()
            await databases.create(job.database, provided=provided, deadline_seconds=_ATTEMPT_SECONDS)
            fenced = self._held.fenced(databases.database(job.database))
            await patches.apply(fenced, setup.definition, broker.TRANSACTION_SECONDS)

        if self._patched != setup.digest:
            preparing = asyncio.ensure_future(until_done(prepare))
            while not (await asyncio.wait([preparing], timeout=_AGAIN_SECONDS))[0]:
                if self._must_stop(setup):
                    preparing.cancel()
            try:
                preparing.result()
            except asyncio.CancelledError:
                return Ending("it was told to stop", was_stopped=True)
            except errors.DbAccessorError as error:
                return Ending(plain(f"its database cannot be patched: {error}", MAX_REASON_CHARACTERS))
            self._patched = setup.digest
        return None

    async def _launch(self, setup: Setup, record: Record, run: Started) -> Ending:
        order = Order(
            str(setup.folder),
            {self._job.name: setup.entry_point},
            self._job.name,
            setup.settings,
            setup.hidden,
            setup.environment,
            run.slot,
            None if record.last is None else record.last.outcome,
            self._held.holder,
            self._assignment.model_name,
            setup.definition.timeout_seconds,
            setup.definition.memory_mib,
            attempt=run.attempt,
        )
        returned = asyncio.Event()
        if setup.definition.is_scheduled:
            recording = asyncio.create_task(self._record_return(run, returned))
        else:
            recording = asyncio.create_task(self._recover(record))
        database = self._held.fenced(self._around.databases.database(self._job.database))
        try:
            async with broker.serving(database, self._assignment.limits) as dial:
                launcher = self._around.launcher
                return await launcher.run(
                    order, dial, lambda: self._held.seconds_left, lambda: self._must_stop(setup), returned.set
                )
        finally:
            recording.cancel()
            await asyncio.gather(recording, return_exceptions=True)

    async def _record_return(self, run: Started, returned: asyncio.Event) -> None:
        await returned.wait()
        await self._change(lambda record: record.note_return(run.id))

    async def _recover(self, record: Record) -> None:
        await asyncio.sleep(record.recovery_seconds)
        await self._change(lambda present: present.recover(time.time()))

    def _must_stop(self, setup: Setup) -> bool:
        return self._is_cancelled or self._must_restart(setup)

    def _must_restart(self, setup: Setup) -> bool:
        return not setup.definition.is_scheduled and self._assignment.setup != setup

    def _outcome(self, run: Started, ending: Ending, setup: Setup) -> Ended:
        if ending.error is None:
            return Ended(run, "succeeded", time.time())
        if not ending.was_stopped:
            return Ended(run, "failed", time.time(), ending.error)
        reason = "its package or settings have changed" if self._must_restart(setup) else ending.error
        return Ended(run, "interrupted", time.time(), reason)

    async def _change(
        self, change: Callable[[Record], Record], *, only_with: Setup | None = None, output: str = ""
    ) -> Record:
        """Apply an idempotent change, unless packages or settings have changed since the setup `only_with`.

        Tries for as long as the lease lasts.
        """
        news: str | None = None

        def told(before: Record) -> Record:
            nonlocal news
            after, text = records.with_event(before, change(before), time.time())
            news = text or news
            return after

        async def apply(tx: Transaction) -> tuple[int, Record]:
            if only_with is not None and await store.revision(tx) != only_with.revision:
                return await store.change_record(tx, self._job, lambda record: record)
            definition = (only_with or self._assignment.setup).definition
            return await runs.change_record(tx, self._job, definition, told, output)

        async with self._assignment.limits.changes:
            changed, record = await until_done(lambda: self._controller.run(apply, deadline_seconds=_ATTEMPT_SECONDS))
        self._around.mirror.note(self._job, changed, record)
        if news is not None:
            log.warning("%s %s", self._assignment.title, news)
            events.spool(self._around.state_dir, events.new(events.Kind.JOB, f"{self._assignment.title} {news}"))
        return record
