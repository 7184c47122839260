"""Implements `hactl install-workers` and `hactl remove-workers`.

There are two kinds of package. One that contains jobs is stored in the database after passing a `trial`. One that
contains manifolds is handed to `controller.plugins`, which restarts the controllers to load it.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace
from packaging.utils import canonicalize_name

from controller.jobs import schedule
from controller.jobs.definition import GROUP, Definition
from controller.node import Databases
from controller.plugins import compatibility, loader, wheels
from controller.plugins.rollout import Release, Rollout, Wheel
from controller.plugins.service import Packages
from controller.plugins.wheel_table import WHEEL_SECONDS
from controller.scheduler import commands, settings, store, trial
from controller.scheduler.launcher import Launcher
from controller.scheduler.listing import Changed, format_time
from controller.scheduler.records import JobId, Record
from controller.scheduler.store import Catalogue, Package
from controller.transactor import run_idempotent
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

NAME: Final = "job-packages"

_NEXT_RUNS_SHOWN: Final = 3

# The entry points of one wheel: each target, by its group and its name.
type _EntryPoints = Mapping[str, Mapping[str, str]]


class Installation:
    """Installs and removes packages, on control.socket only and not through the API. The methods raise Refused.

    The caller chooses the `id` of a change, so that it can safely retry a request whose response was lost.
    """

    def __init__(self, manifolds: Packages, databases: Databases, launcher: Launcher) -> None:
        self._manifolds = manifolds
        self._databases = databases
        self._controller_database = databases.database(CONTROLLER)
        self._trial = trial.Trial(databases, launcher)

    async def packages(self) -> list[Wheel]:
        """Return the installed packages that have jobs."""
        catalogue = await self._read_catalogue()
        return [package.wheel for package in catalogue.packages]

    async def install(self, id: str, file: str) -> Changed:
        """Install a wheel, or an archive of wheels, from a file on this machine."""
        contents = await asyncio.to_thread(wheels.read, Path(file))
        entry_points = await asyncio.to_thread(_read_entry_points, contents)
        jobs = {wheel: groups[GROUP] for wheel, groups in entry_points.items() if GROUP in groups}
        if not jobs:
            await self._refuse_loss_of_jobs(contents)
            return Changed.of(await self._manifolds.install(id, file), restarts=True)
        rollout = await self._manifolds.rollout()
        try:
            _refuse_mix_with_manifolds(jobs, entry_points, rollout)
            needed = {wheel: content for wheel, content in contents.items() if wheel.name not in trial.PROVIDED}
            packages = {package.wheel.name: package for package in await self._trial.run(jobs, needed)}
            next_runs = await run_idempotent(
                self._controller_database, lambda tx: self._store(tx, id, packages, needed), WHEEL_SECONDS
            )
        except errors.LATER:
            raise
        except (errors.Refused, OSError) as error:
            names = ", ".join(str(wheel) for wheel in jobs)
            raise errors.Refused(f"nothing was changed: with {names}, {error}") from error
        return replace(Changed.of(rollout, restarts=False), next_runs=next_runs)

    async def remove(self, id: str, names: Sequence[str]) -> Changed:
        """Remove packages of either kind. The databases, settings and records of their jobs stay."""
        catalogue = await self._read_catalogue()
        unwanted = {canonicalize_name(name.strip()) for name in names}
        # If this request is a retry, the first attempt may already have removed some of the packages.
        already_removed = await self._controller_database.run(lambda tx: store.changed_by(tx, id), read_only=True)
        installed = [package.wheel.name for package in catalogue.packages]
        with_jobs = unwanted & {*already_removed, *installed}
        with_manifolds = sorted(unwanted - with_jobs)
        rollout = await self._remove_manifolds(id, with_manifolds, catalogue)
        if with_jobs:
            removals: dict[str, None] = dict.fromkeys(with_jobs)
            await run_idempotent(self._controller_database, lambda tx: self._store(tx, id, removals, contents={}))
        return Changed.of(rollout, restarts=bool(with_manifolds))

    async def _read_catalogue(self) -> Catalogue:
        return await self._controller_database.run(store.catalogue, read_only=True)

    async def _refuse_loss_of_jobs(self, new_wheels: Collection[Wheel]) -> None:
        """Refuse a wheel without jobs if its installed version has some. Its entry points are probably misspelled."""
        installed = {wheel.name for wheel in await self.packages()}
        replaced = installed & {wheel.name for wheel in new_wheels}
        if replaced:
            name = min(replaced)
            remedy = f"{compatibility.GROUP_REMEDY}; to stop its jobs, remove {name}"
            raise errors.Refused(f"nothing was changed: {name} no longer has an entry point in {GROUP}: {remedy}")

    async def _remove_manifolds(self, change_id: str, names: Sequence[str], catalogue: Catalogue) -> Rollout:
        """Remove the packages with manifolds. A refusal also mentions the jobs, which the operator may have meant."""
        try:
            if not names:
                return await self._manifolds.rollout()
            return await self._manifolds.remove(change_id, names)
        except errors.Refused as error:
            for name in names:
                if name in catalogue.jobs:
                    package_name = catalogue.jobs[name].wheel.name
                    raise errors.Refused(f"{name} is a job: pause it, or remove its package {package_name}") from error
            message = str(error)
            if catalogue.packages:
                installed = Release(wheels=tuple(package.wheel for package in catalogue.packages))
                message += f"; packages with jobs: {installed}"
            raise type(error)(message) from error

    async def _store(
        self, tx: Transaction, change_id: str, packages: Mapping[str, Package | None], contents: Mapping[Wheel, bytes]
    ) -> dict[str, list[str]]:
        """Store the packages, or remove those that are None. Return the next runs of each scheduled job in them."""
        old = (await store.catalogue(tx)).definitions
        await store.put_packages(tx, change_id, packages, contents)
        new = (await store.catalogue(tx)).definitions
        settings.check_installation(old, new)
        now = time.time()
        epoch = str(self._databases.epoch)
        for name in old | new:
            await commands.reschedule(tx, name, old=old.get(name), new=new.get(name), epoch=epoch, now=now)
        next_runs = {}
        for package in packages.values():
            if package is None:
                continue
            for name, definition in package.definitions.items():
                if definition.is_scheduled:
                    stored_records = await store.records_of(tx, name)
                    next_runs[name] = _next_runs(definition, stored_records.get(JobId(name), Record()), now)
        return next_runs


def _read_entry_points(contents: Mapping[Wheel, bytes]) -> dict[Wheel, _EntryPoints]:
    return {wheel: compatibility.entry_points(content) for wheel, content in contents.items()}


def _refuse_mix_with_manifolds(
    with_jobs: Collection[Wheel], entry_points: Mapping[Wheel, _EntryPoints], rollout: Rollout
) -> None:
    for groups in entry_points.values():
        if loader.CONTROLLER_GROUP in groups or loader.MODEL_GROUP in groups:
            raise errors.Refused(
                "the file contains both jobs and manifolds: split them into two packages and install each separately"
            )
    with_manifolds = {wheel.name for wheel in (*rollout.installed.wheels, *rollout.target.wheels)}
    with_both = with_manifolds & {wheel.name for wheel in with_jobs}
    if with_both:
        raise errors.Refused(f"{min(with_both)} is installed with manifolds: remove it first")


def _next_runs(definition: Definition, record: Record, now: float) -> list[str]:
    """Return the times of a job's next few runs, with which the operator can check its schedule."""
    if record.is_paused:
        return []
    times = []
    slot = max(now, record.effective_cursor(definition))
    for _ in range(_NEXT_RUNS_SHOWN):
        slot = schedule.next_slot(definition, after=slot)
        if slot == math.inf:
            break
        times.append(format_time(slot))
    return times
