"""Serves `hactl jobs`, `job-runs`, `pause-job`, `resume-job`, `run-job`, `move-job` and `job-config`.

A command only writes a row, which the job's holder finds within a second. So it needs a quorum, and nothing else.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from controller.jobs.definition import Definition, hyphenated
from controller.scheduler import commands, records, runs, settings, store
from controller.scheduler.listing import JobStatus, RunStatus, SettingStatus, stamp
from controller.scheduler.manager import JobManager
from controller.scheduler.records import JobId, Move, Record, Request
from controller.transactor import run_idempotent
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

NAME: Final = "job-commands"
MAX_VALUE_BYTES: Final = 1 << 16

_Change = Callable[[Transaction, JobId, Definition], Awaitable[object]]


class Jobs:
    """Executes the operator's commands for jobs.

    For a job of each model, a command without `model` applies to all models. Methods raise Refused.

    The caller chooses the `id` of a command, so that a repeated request changes nothing.
    """

    def __init__(self, manager: JobManager) -> None:
        self._manager = manager
        self._database = manager.databases.database(CONTROLLER)

    async def all(self, name: str = "", model: str = "") -> list[JobStatus]:
        found = [self._manager.status_of(job) for job in await self._find(name, model)]
        return sorted(found, key=lambda status: (status.name, status.model))

    async def list_runs(self, name: str, model: str, outcome: str, request: str, limit: int) -> list[RunStatus]:
        """Return the requests that wait, and then the runs and skipped slots, the newest first."""
        name = hyphenated(name)
        jobs = await self._find(name, model)
        models = {job.model: self._manager.jobs()[job] or "" for job in jobs}
        # `run-job --wait` needs the recorded outcome: this controller may not have seen a new lease yet.
        unheld = (self._manager.mirror.record(job) for job in jobs if not request and not self._manager.holder(job))
        lost = {record.running.id for record in unheld if record.running is not None}

        async def read(tx: Transaction) -> tuple[dict[JobId, Record], list[RunStatus]]:
            rows = await runs.latest(tx, name, models, outcome=outcome, request=request, limit=limit)
            return await store.records_of(tx, name), rows

        stored, rows = await self._database.run(read, read_only=True)
        found = [
            RunStatus(name, models[job.model], "requested", stamp(asked.slot), attempt=asked.attempt, request=asked.id)
            for job, record in stored.items()
            if (asked := record.request) and job.model in models and request in ("", asked.id) and not outcome
        ]
        alive = {record.running.id for record in stored.values() if record.running is not None} - lost
        returned = {record.running.id for record in stored.values() if record.running and record.running.has_returned}
        for row in rows:
            is_lost = row.outcome == "running" and row.id not in alive  # Only the next holder corrects the row.
            if is_lost and row.id in returned:
                found.append(replace(row, outcome="succeeded"))
            else:
                found.append(replace(row, outcome="interrupted", reason=records.LOST) if is_lost else row)
        return found[:limit]

    async def pause(self, name: str, model: str) -> list[JobStatus]:
        async def pause(tx: Transaction, job: JobId, _: Definition) -> None:
            await store.change_record(tx, job, Record.pause)

        return await self._change(name, model, pause, with_later_models=True)

    async def resume(self, name: str, model: str) -> list[JobStatus]:
        async def resume(tx: Transaction, job: JobId, definition: Definition) -> None:
            await commands.resume(tx, job, definition, time.time())

        return await self._change(name, model, resume, with_later_models=True)

    async def request_run(self, id: str, name: str, model: str, slot: float | None, force: bool) -> list[JobStatus]:
        ids: dict[str, str] = {}
        asked = Request(id, str(self._manager.databases.epoch), slot)

        async def request(tx: Transaction, job: JobId, definition: Definition) -> None:
            ids[job.database] = await commands.request_run(tx, job, definition, asked, time.time(), force=force)

        found = await self._change(name, model, request)
        return [replace(status, request=ids[status.database]) for status in found if status.database in ids]

    async def move(self, id: str, name: str, model: str, to: str) -> list[JobStatus]:
        """Move the job to the controller `to`, by default to the next one that answers."""
        if to and to not in (answering := self._manager.controllers()):
            raise errors.Refused(f"there is no controller {to} that answers; these do: {', '.join(answering)}")

        def move(job: JobId, record: Record) -> Record:
            if record.request_id == id:
                return record
            if record.is_paused:
                raise errors.Refused(f"job {job.name} is paused: resume it first")
            if not (target := to or self._manager.successor(self._manager.holder(job))):
                raise errors.Refused(f"no other controller answers, so job {job.name} stays")
            is_there = target == self._manager.holder(job) and record.move is None
            return record if is_there else replace(record, move=Move(id, target), request_id=id)

        return await self._change(name, model, lambda tx, job, _: store.change_record(tx, job, partial(move, job)))

    async def config(self, name: str, changes: Mapping[str, str]) -> list[SettingStatus]:
        """Set each key, or unset it with "". Return all of the job's settings, without the values of secrets."""
        await self._manager.refresh(confirmed=True)
        name = hyphenated(name)
        if changes:
            await run_idempotent(self._database, lambda tx: self._set(tx, name, changes))
            await self._manager.refresh(confirmed=True)
        catalogue = self._manager.mirror.catalogue
        definition = catalogue.package_of(name).definitions[name]
        given = settings.given(name, definition, catalogue, self._manager.charm)
        found = []
        for key in definition.keys:
            if (value := given.get(key)) is not None:
                found.append(SettingStatus(key, None if value.is_secret else value.text, value.source, value.is_secret))
            elif (default := definition.settings.get(key)) is not None:
                found.append(SettingStatus(key, str(default), "default", False))
            else:
                found.append(SettingStatus(key, None, "", key in definition.secrets))
        return found

    async def _set(self, tx: Transaction, name: str, changes: Mapping[str, str]) -> None:
        catalogue = await store.catalogue(tx)
        definition = catalogue.package_of(name).definitions[name]
        given = settings.given(name, definition, catalogue, self._manager.charm)
        for spelling, text in changes.items():
            try:
                if text or hyphenated(spelling) not in catalogue.settings.get(name, {}):
                    key = definition.key_for(spelling)
                    if key in given and given[key].source != "hactl":
                        raise ValueError(f"{key} comes from the charm's option {given[key].source}: change it there")
                    if len(text.encode()) > MAX_VALUE_BYTES:
                        raise ValueError(f"{key} has more than {MAX_VALUE_BYTES >> 10} KiB")
                    if text:
                        definition.convert(key, text)
            except ValueError as error:
                raise errors.Refused(f"job {name}: {error}") from None
            await store.put_setting(tx, name, hyphenated(spelling), text)

    async def _change(
        self, name: str, model: str, change: _Change, *, with_later_models: bool = False
    ) -> list[JobStatus]:
        name = hyphenated(name)
        jobs = await self._find(name, model)
        if with_later_models and not model and (whole := JobId(name)) not in jobs:
            jobs.append(whole)

        async def apply(tx: Transaction) -> None:
            definition = (await store.catalogue(tx)).package_of(name).definitions[name]
            for job in jobs:
                await change(tx, job, definition)

        await run_idempotent(self._database, apply)
        try:
            return await self.all(name, model)
        except errors.LATER as error:  # These errors would say that nothing was done.
            raise errors.Indefinite(f"the command is stored, but its effect cannot be read: {error}") from error

    async def _find(self, name: str, model: str) -> list[JobId]:
        await self._manager.refresh(confirmed=True)
        jobs = self._manager.jobs()
        name = hyphenated(name)
        if name and not self._manager.mirror.catalogue.package_of(name).definitions[name].per_model and model:
            raise errors.Refused(f"job {name} runs once for the cluster, not for each model: name no model")
        found = [
            job for job, model_name in jobs.items() if name in ("", job.name) and model in ("", model_name, job.model)
        ]
        if model and not found:
            raise errors.Refused(f"there is no model {model} with such a job")
        return found
