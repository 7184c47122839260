"""Implements `hactl jobs`, `job-runs`, `pause-job`, `resume-job`, `run-job`, `move-job` and `job-config`.

A command only writes to the database, where the job's holder finds the change within a second. So a command works on
any controller, and needs nothing but a quorum.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from controller.domain import paused_copy
from controller.jobs.definition import Definition, hyphenated
from controller.scheduler import commands, records, restoring, runs, settings, store
from controller.scheduler.listing import JobStatus, RunStatus, SettingStatus, format_time
from controller.scheduler.manager import JobManager
from controller.scheduler.records import JobId, Move, Record, RunRequest
from controller.transactor import run_idempotent
from controller.unit.job_databases import Restored
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

NAME: Final = "job-commands"

# Applies a command to one job, or to one model of a job, within the given transaction.
type _Command = Callable[[Transaction, JobId, Definition], Awaitable[None]]


class Jobs:
    """The operator's commands for jobs. The methods raise Refused.

    `name` is the job's name, and `model` is a model's name or uuid. For a per-model job, a command with an empty
    `model` applies to all models. The caller chooses the `id` of a command, so that it can safely retry a request whose
    response was lost.
    """

    def __init__(self, manager: JobManager) -> None:
        self._manager = manager
        self._database = manager.databases.database(CONTROLLER)

    async def all(self, name: str = "", model: str = "") -> list[JobStatus]:
        """Return the status of the matching jobs. An empty `name` matches all jobs."""
        statuses = [self._manager.status_of(job) for job in await self._find_jobs(name, model)]
        return sorted(statuses, key=lambda status: (status.name, status.model))

    async def list_runs(self, name: str, model: str, outcome: str, request: str, limit: int) -> list[RunStatus]:
        """Return the pending requests, followed by the runs and skipped slots, newest first.

        `outcome` and `request` are filters, unless they are empty. `request` is the id of a request for a run.
        """
        name = hyphenated(name)
        jobs = await self._find_jobs(name, model)
        model_names = {job.model: self._manager.jobs()[job] or "" for job in jobs}
        # `run-job --wait` asks for one request, and must not get a guess: this controller may have missed a new lease.
        lost_runs = set() if request else self._runs_without_holder(jobs)

        async def read(tx: Transaction) -> tuple[dict[JobId, Record], list[RunStatus]]:
            rows = await runs.latest(tx, name, model_names, outcome=outcome, request=request, limit=limit)
            return await store.records_of(tx, name), rows

        stored_records, rows = await self._database.run(read, read_only=True)
        statuses = []
        if not outcome:
            waiting = _list_waiting_requests(stored_records, model_names)
            statuses += [status for status in waiting if request in ("", status.request)]
        statuses += _correct_lost_runs(rows, stored_records.values(), lost_runs)
        return statuses[:limit]

    async def pause(self, name: str, model: str) -> list[JobStatus]:
        async def pause(tx: Transaction, job: JobId, _: Definition) -> None:
            await store.change_record(tx, job, Record.pause)

        return await self._apply(name, model, pause, includes_future_models=True)

    async def resume(self, name: str, model: str) -> list[JobStatus]:
        async def resume(tx: Transaction, job: JobId, definition: Definition) -> None:
            await commands.resume(tx, job, definition, time.time())

        return await self._apply(name, model, resume, includes_future_models=True)

    async def request_run(self, id: str, name: str, model: str, slot: float | None, force: bool) -> list[JobStatus]:
        """Request an immediate run. Each returned status has in `request` the id under which its run will be listed."""
        request = RunRequest(id=id, epoch=str(self._manager.databases.epoch), slot=slot)
        ids_by_database: dict[str, str] = {}  # A status has no JobId, but its database identifies the job too.

        async def add_request(tx: Transaction, job: JobId, definition: Definition) -> None:
            if await paused_copy.is_paused(tx):  # Otherwise the run would start whenever the copy is resumed.
                raise errors.Refused(paused_copy.REASON)
            request_id = await commands.request_run(tx, job, definition, request, now=time.time(), force=force)
            ids_by_database[job.database] = request_id

        statuses = await self._apply(name, model, add_request)
        return [
            replace(status, request=ids_by_database[status.database])
            for status in statuses
            if status.database in ids_by_database
        ]

    async def move(self, id: str, name: str, model: str, to: str) -> list[JobStatus]:
        """Move the job to the controller `to` or, if that is empty, to the next responding controller."""
        if to and to not in self._manager.controllers():
            available = ", ".join(self._manager.controllers())
            raise errors.Refused(
                f"controller {to} does not exist or is not responding; available controllers: {available}"
            )

        async def add_move(tx: Transaction, job: JobId, _: Definition) -> None:
            await store.change_record(tx, job, lambda record: self._with_move(job, record, move_id=id, to=to))

        return await self._apply(name, model, add_move)

    async def config(self, name: str, changes: Mapping[str, str]) -> list[SettingStatus]:
        """Set each key, or unset it with "". Return all of the job's settings, without the values of secrets."""
        await self._manager.refresh(confirmed=True)
        name = hyphenated(name)
        if changes:
            await run_idempotent(self._database, lambda tx: self._store_settings(tx, name, changes))
            await self._manager.refresh(confirmed=True)
        return settings.describe(name, self._manager.mirror.catalogue, self._manager.charm)

    async def restore(self, file: str, database: str, old_copy: str) -> Restored:
        return await restoring.restore(self._manager, Path(file), database, Path(old_copy))

    def _runs_without_holder(self, jobs: list[JobId]) -> set[str]:
        """Return the ids of the runs that are recorded as running, although no controller holds their job's lease."""
        run_ids = set()
        for job in jobs:
            run = self._manager.mirror.record(job).running
            if run is not None and not self._manager.holder(job):
                run_ids.add(run.id)
        return run_ids

    def _with_move(self, job: JobId, record: Record, *, move_id: str, to: str) -> Record:
        if record.request_id == move_id:  # An earlier attempt at this command has already stored it.
            return record
        if record.is_paused:
            raise errors.Refused(f"job {job.name} is paused: resume it first")
        holder = self._manager.holder(job)
        target = to or self._manager.successor(holder)
        if not target:
            raise errors.Refused(f"no other controller is responding, so job {job.name} was not moved")
        if target == holder and record.move is None:
            return record
        return replace(record, move=Move(id=move_id, to=target), request_id=move_id)

    async def _store_settings(self, tx: Transaction, name: str, changes: Mapping[str, str]) -> None:
        catalogue = await store.catalogue(tx)
        for key, text in changes.items():
            try:
                settings.check_change(name, catalogue, self._manager.charm, key=key, text=text)
            except ValueError as error:
                raise errors.Refused(f"job {name}: {error}") from None
            await store.put_setting(tx, name, hyphenated(key), text)

    async def _apply(
        self, name: str, model: str, command: _Command, *, includes_future_models: bool = False
    ) -> list[JobStatus]:
        """Apply a command to all matching jobs in one transaction, and return their new status."""
        name = hyphenated(name)
        jobs = await self._find_jobs(name, model)
        # A per-model job also has a record without a model, which is the template for each new model's record.
        if includes_future_models and not model and JobId(name) not in jobs:
            jobs.append(JobId(name))

        async def apply_to_all(tx: Transaction) -> None:
            catalogue = await store.catalogue(tx)
            definition = catalogue.definition_of(name)
            for job in jobs:
                await command(tx, job, definition)

        await run_idempotent(self._database, apply_to_all)
        try:
            return await self.all(name, model)
        except errors.LATER as error:  # These errors would tell the caller that nothing was done.
            raise errors.Indefinite(f"the command was stored, but its result cannot be read: {error}") from error

    async def _find_jobs(self, name: str, model: str) -> list[JobId]:
        await self._manager.refresh(confirmed=True)
        name = hyphenated(name)
        if name:
            definition = self._manager.mirror.catalogue.definition_of(name)  # This refuses an unknown name.
            if model and not definition.per_model:
                raise errors.Refused(f"job {name} runs once per cluster, not per model: do not specify a model")
        matching = [
            job
            for job, model_name in self._manager.jobs().items()
            if name in ("", job.name) and model in ("", model_name, job.model)
        ]
        if model and not matching:
            raise errors.Refused(f"there is no model {model} with such a job")
        return matching


def _list_waiting_requests(stored_records: Mapping[JobId, Record], model_names: Mapping[str, str]) -> list[RunStatus]:
    return [
        RunStatus(
            name=job.name,
            model=model_names[job.model],
            outcome="requested",
            slot=format_time(record.request.slot),
            attempt=record.request.attempt,
            request=record.request.id,
        )
        for job, record in stored_records.items()
        if record.request is not None and job.model in model_names
    ]


def _correct_lost_runs(
    rows: list[RunStatus], stored_records: Collection[Record], lost_runs: set[str]
) -> list[RunStatus]:
    """Give each run that was lost with its controller the outcome that the job's next holder will record."""
    recorded_runs = {record.running.id: record.running for record in stored_records if record.running is not None}
    corrected = []
    for row in rows:
        run = recorded_runs.get(row.id)
        if row.outcome != "running" or (run is not None and run.id not in lost_runs):
            corrected.append(row)
        elif run is not None and run.has_returned:
            corrected.append(replace(row, outcome="succeeded", reason=records.describe_cut_off(records.LOST)))
        else:
            corrected.append(replace(row, outcome="interrupted", reason=records.LOST))
    return corrected
