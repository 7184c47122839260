"""Serves `hactl jobs`, `pause-job`, `resume-job`, `run-job`, `move-job` and `job-config`, on any controller.

A command only writes a row, which the job's holder finds within a second. So it needs a quorum, and nothing else.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from controller.jobs.definition import hyphenated
from controller.scheduler import settings, store
from controller.scheduler.listing import JobStatus, SettingStatus
from controller.scheduler.manager import JobManager
from controller.scheduler.records import JobId, Move, Record
from controller.transactor import run_idempotent
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

NAME: Final = "job-commands"
MAX_VALUE_BYTES: Final = 1 << 16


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

    async def pause(self, name: str, model: str) -> list[JobStatus]:
        def pause(_: JobId, record: Record) -> Record:
            return replace(record, is_paused=True, is_requested=False, move=None)

        return await self._change(name, model, pause, with_later_models=True)

    async def resume(self, name: str, model: str) -> list[JobStatus]:
        return await self._change(name, model, lambda _, record: record.resume(time.time()), with_later_models=True)

    async def request_run(self, id: str, name: str, model: str) -> list[JobStatus]:
        def request(job: JobId, record: Record) -> Record:
            if record.request_id == id:
                return record
            _check_not_paused(job, record)
            definition = self._manager.mirror.catalogue.package_of(job.name).definitions[job.name]
            if not definition.is_scheduled and record.running is not None:
                return record
            return replace(record, is_requested=True, request_id=id)

        return await self._change(name, model, request)

    async def move(self, id: str, name: str, model: str, to: str) -> list[JobStatus]:
        """Move the job to the controller `to`, by default to the next one that answers."""
        if to and to not in (answering := self._manager.controllers()):
            raise errors.Refused(f"there is no controller {to} that answers; these do: {', '.join(answering)}")

        def move(job: JobId, record: Record) -> Record:
            if record.request_id == id:
                return record
            _check_not_paused(job, record)
            if not (target := to or self._manager.successor(self._manager.holder(job))):
                raise errors.Refused(f"no other controller answers, so job {job.name} stays")
            is_there = target == self._manager.holder(job) and record.move is None
            return record if is_there else replace(record, move=Move(id, target), request_id=id)

        return await self._change(name, model, move)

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
        self, name: str, model: str, change: Callable[[JobId, Record], Record], *, with_later_models: bool = False
    ) -> list[JobStatus]:
        jobs = await self._find(name, model)
        if with_later_models and not model and (whole := JobId(hyphenated(name))) not in jobs:
            jobs.append(whole)

        async def apply(tx: Transaction) -> None:
            for job in jobs:
                await store.change_record(tx, job, lambda record, job=job: change(job, record))  # type: ignore[misc]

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


def _check_not_paused(job: JobId, record: Record) -> None:
    if record.is_paused:
        raise errors.Refused(f"job {job.name} is paused: resume it first")
