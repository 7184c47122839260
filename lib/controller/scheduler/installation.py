"""Serves `hactl install-workers` and `remove-workers`: stores job packages, and passes on those with manifolds.

A job package is tried before it is stored: a process like a job's imports it, and its patches run on each of its
databases in a transaction that is rolled back. So a package that fails this trial has changed nothing.
"""

from __future__ import annotations

import asyncio
import io
import math
import re
import time
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
from packaging.utils import canonicalize_name

import controller
from controller.jobs import schedule
from controller.jobs.definition import GROUP, Definition, hyphenated
from controller.jobs.messages import Order
from controller.node import Databases
from controller.plugins import compatibility, loader, wheels
from controller.plugins.rollout import Release, Wheel
from controller.plugins.service import Packages
from controller.plugins.wheel_table import WHEEL_SECONDS
from controller.scheduler import broker, commands, patches, store
from controller.scheduler.launcher import Launcher
from controller.scheduler.listing import Changed, stamp
from controller.scheduler.records import JobId, Record
from controller.scheduler.store import Package
from controller.transactor import run_idempotent
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.sql import statements
from dbaccessor.support import decoding

NAME: Final = "job-packages"

_NEXT_RUNS: Final = 3
_IMPORT_SECONDS = 60.0
_IMPORT_MEMORY_MIB: Final = 2048
_REHEARSAL_SECONDS = 30.0
_JOB_NAME: Final = re.compile(r"(?=.{1,40}$)[a-z][a-z0-9]*(-[a-z0-9]+)*")
# A job's process has these from us, in controllerd's version.
_PROVIDED: Final = {"ha-controller": controller.__version__, "dbaccessor": controller.__version__}
_MODULE_REMEDY: Final = "; in pyproject.toml, name your modules in `py-modules`, and others' in `dependencies`"
_RESERVED_MODULES: Final = re.compile(r"(controller|dbaccessor)(/|\.py$)")


class Installation:
    """Installs and removes job packages.

    Only control.socket offers this. The caller chooses the `id` of a change. Methods raise Refused.
    """

    def __init__(self, manifolds: Packages, databases: Databases, launcher: Launcher) -> None:
        self._manifolds = manifolds
        self._databases = databases
        self._database = databases.database(CONTROLLER)
        self._launcher = launcher

    async def packages(self) -> list[Wheel]:
        return [package.wheel for package in (await self._database.run(store.catalogue, read_only=True)).packages]

    async def install(self, id: str, file: str) -> Changed:
        contents = await asyncio.to_thread(wheels.read, Path(file))
        groups = await asyncio.to_thread(lambda: {w: compatibility.entry_points(c) for w, c in contents.items()})
        with_jobs = {wheel: found[GROUP] for wheel, found in groups.items() if GROUP in found}
        if not with_jobs:
            if lost := {wheel.name for wheel in await self.packages()} & {wheel.name for wheel in contents}:
                remedy = f"{compatibility.GROUP_REMEDY}; to end its jobs, remove {min(lost)}"
                raise errors.Refused(f"nothing was changed: {min(lost)} has no entry point in {GROUP} now: {remedy}")
            return Changed.of(await self._manifolds.install(id, file), restarts=True)
        rollout = await self._manifolds.rollout()
        names = ", ".join(map(str, with_jobs))
        try:
            if any(found.keys() & {loader.CONTROLLER_GROUP, loader.MODEL_GROUP} for found in groups.values()):
                raise errors.Refused("the file has jobs and manifolds: put them into two packages, and install each")
            if both := {w.name for w in with_jobs} & {
                w.name for w in (*rollout.installed.wheels, *rollout.target.wheels)
            }:
                raise errors.Refused(f"{min(both)} is installed with manifolds: remove it first")
            used = {wheel: content for wheel, content in contents.items() if wheel.name not in _PROVIDED}
            packages = await self._try(with_jobs, used)
            change = {package.wheel.name: package for package in packages}
            next_runs = await run_idempotent(self._database, lambda tx: self._put(tx, id, change, used), WHEEL_SECONDS)
        except errors.LATER:
            raise
        except (errors.Refused, OSError) as error:
            raise errors.Refused(f"nothing was changed: with {names}, {error}") from error
        return msgspec.structs.replace(Changed.of(rollout, restarts=False), next_runs=next_runs)

    async def remove(self, id: str, names: Sequence[str]) -> Changed:
        catalogue = await self._database.run(store.catalogue, read_only=True)
        unwanted = {canonicalize_name(name.strip()) for name in names}
        installed = [package.wheel for package in catalogue.packages]
        removed = await self._database.run(lambda tx: store.changed_by(tx, id), read_only=True)
        with_jobs = unwanted & {*removed, *(wheel.name for wheel in installed)}
        try:
            others = sorted(unwanted - with_jobs)
            rollout = await (self._manifolds.remove(id, others) if others else self._manifolds.rollout())
        except errors.Refused as error:
            if mistaken := next((name for name in others if name in catalogue.jobs), None):
                package = catalogue.jobs[mistaken].wheel.name
                raise errors.Refused(f"{mistaken} is a job: pause it, or remove its package {package}") from error
            jobs = f"; packages with jobs: {Release(wheels=tuple(installed))}" if installed else ""
            raise type(error)(f"{error}{jobs}") from error
        if with_jobs:
            await run_idempotent(self._database, lambda tx: self._put(tx, id, dict.fromkeys(with_jobs), {}))
        return Changed.of(rollout, restarts=bool(others))

    async def _put(
        self, tx: Transaction, id: str, packages: Mapping[str, Package | None], contents: Mapping[Wheel, bytes]
    ) -> dict[str, list[str]]:
        """Store or remove packages, and let each new schedule begin now. Return the next runs of their jobs."""
        old = (await store.catalogue(tx)).definitions
        await store.put_packages(tx, id, packages, contents)
        new = (await store.catalogue(tx)).definitions
        now = time.time()
        for name in old | new:
            await commands.reschedule(tx, name, old.get(name), new.get(name), str(self._databases.epoch), now)
        return {
            name: _next_runs(definition, (await store.records_of(tx, name)).get(JobId(name), Record()), now)
            for package in filter(None, packages.values())
            for name, definition in package.definitions.items()
            if definition.is_scheduled
        }

    async def _try(self, with_jobs: Mapping[Wheel, Mapping[str, str]], used: Mapping[Wheel, bytes]) -> list[Package]:
        await asyncio.to_thread(_check_wheels, used)
        ordered = tuple(sorted(used, key=lambda wheel: wheel.name))

        async def contents() -> list[bytes]:
            return [used[wheel] for wheel in ordered]

        folder = await self._launcher.cache.fill(Release(wheels=ordered).digest, contents)
        packages = []
        for wheel, points in with_jobs.items():
            entry_points = {_job_name(name): target for name, target in points.items()}
            packages.append(Package(wheel, ordered, entry_points, await self._describe(folder, entry_points)))
        for package in packages:
            for name, definition in package.definitions.items():
                await self._rehearse(name, definition)
        return packages

    async def _describe(self, folder: Path, entry_points: dict[str, str]) -> dict[str, Definition]:
        order = Order(str(folder), entry_points, timeout_seconds=_IMPORT_SECONDS, memory_mib=_IMPORT_MEMORY_MIB)
        end = time.monotonic() + _IMPORT_SECONDS + 10
        async with broker.serving() as dial:
            ending = await self._launcher.run(order, dial, lambda: end - time.monotonic(), lambda: False)
        if ending.error is not None:
            is_missing = ending.error.startswith("ModuleNotFoundError")
            raise errors.Refused(f"the trial has failed: {ending.error}{_MODULE_REMEDY if is_missing else ''}")
        installed = (await self._database.run(store.catalogue, read_only=True)).jobs
        try:
            declared = decoding.convert(ending.result, dict[str, Definition])
            definitions = {name: schedule.normalized(definition) for name, definition in declared.items()}
            for name, definition in definitions.items():
                # A new version may keep the job's schedule, even one that only an earlier release accepted.
                if name not in installed or installed[name].definitions[name].schedule != definition.schedule:
                    schedule.check(definition, time.time())
                patches.parse(definition)
        except (ValueError, msgspec.ValidationError) as error:
            raise errors.Refused(str(error)) from error
        return definitions

    async def _rehearse(self, name: str, definition: Definition) -> None:
        database_pattern = re.compile(rf"job-{name.replace('-', '_')}{'-[0-9a-f]{12}' if definition.per_model else ''}")
        for database in filter(database_pattern.fullmatch, await self._databases.names()):
            try:
                await patches.apply(self._databases.database(database), definition, _REHEARSAL_SECONDS, rehearse=True)
            except errors.NoDatabase:
                continue  # Its model is gone.
            except errors.LATER as error:
                remedy = f"if job {name} keeps a transaction open, pause it first"
                raise errors.Refused(f"the patches could not be tried on {database}: {error}; {remedy}") from error
            except errors.Refused as error:
                raise errors.Refused(f"the patches fail on {database}: {error}") from error


def _next_runs(definition: Definition, record: Record, now: float) -> list[str]:
    if record.is_paused:
        return []
    found: list[str] = []
    slot = max(now, record.cursor)
    while len(found) < _NEXT_RUNS and (slot := schedule.next_slot(definition, slot)) < math.inf:
        found.append(stamp(slot))
    return found


def _check_wheels(used: Mapping[Wheel, bytes]) -> None:
    compatibility.check(used, _PROVIDED)
    for wheel, content in used.items():
        with zipfile.ZipFile(io.BytesIO(content)) as packed:
            if found := next(filter(None, map(_RESERVED_MODULES.match, packed.namelist())), None):
                raise errors.Refused(f"{wheel} has a module {found[1]}, which would get ours instead: rename it")


def _job_name(entry_point: str) -> str:
    if not _JOB_NAME.fullmatch(name := hyphenated(entry_point)):
        raise errors.Refused(
            f"{entry_point!r} is not a valid name for a job: use up to 40 of a-z and 0-9, and - between words"
        )
    if not statements.is_database_name(JobId(name).database):
        raise errors.Refused(f"SQLite reserves the name {name} for its files: rename the entry point")
    return name
