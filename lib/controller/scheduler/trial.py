"""Tries a job package before installing it, so that a faulty package is rejected without changing anything.

The trial has three steps. It checks the wheels, imports the jobs in a process like that of a real run, and runs their
schema patches on the jobs' existing databases in a transaction that is rolled back.
"""

from __future__ import annotations

import asyncio
import io
import re
import time
import zipfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

import controller
from controller.jobs import schedule
from controller.jobs.definition import Definition, hyphenated
from controller.jobs.messages import Order
from controller.node import Databases
from controller.plugins import compatibility
from controller.plugins.rollout import Release, Wheel
from controller.scheduler import broker, patches, store
from controller.scheduler.launcher import Launcher
from controller.scheduler.records import JobId
from controller.scheduler.store import Package
from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.sql import statements
from dbaccessor.support import decoding

# A job's process gets these packages from us, in controllerd's version. Wheels with these names are ignored.
PROVIDED: Final = {"ha-controller": controller.__version__, "dbaccessor": controller.__version__}

_IMPORT_SECONDS = 60.0
# A trial has no lease. Its deadline is this long after its timeout, so that the timeout is the reported reason.
_DEADLINE_MARGIN_SECONDS: Final = 10.0
_IMPORT_MEMORY_MIB: Final = 2048
_PATCHES_SECONDS = 30.0
_JOB_NAME: Final = re.compile(r"(?=.{1,40}$)[a-z][a-z0-9]*(-[a-z0-9]+)*")
_MISSING_MODULE_REMEDY: Final = (
    "in pyproject.toml, list your modules in `py-modules` and third-party packages in `dependencies`"
)
_RESERVED_MODULE: Final = re.compile(r"(?P<module>controller|dbaccessor)(/|\.py$)")


class Trial:
    """Tries packages on this controller."""

    def __init__(self, databases: Databases, launcher: Launcher) -> None:
        self._databases = databases
        self._launcher = launcher

    async def run(
        self, entry_points: Mapping[Wheel, Mapping[str, str]], contents: Mapping[Wheel, bytes]
    ) -> list[Package]:
        """Return the packages to install. Raises Refused if one of them fails the trial, or OSError.

        `entry_points` has the jobs of each wheel that has any. `contents` has these wheels and their dependencies.
        """
        await asyncio.to_thread(_check_wheels, contents)
        wheels = tuple(sorted(contents, key=lambda wheel: wheel.name))

        async def get_contents() -> list[bytes]:
            return [contents[wheel] for wheel in wheels]

        directory = await self._launcher.cache.fill(Release(wheels=wheels).digest, get_contents)
        packages = []
        for wheel, declared in entry_points.items():
            targets = {_job_name(entry_point): target for entry_point, target in declared.items()}
            definitions = await self._check_definitions(await self._import_jobs(directory, targets))
            packages.append(Package(wheel=wheel, wheels=wheels, entry_points=targets, definitions=definitions))
        for package in packages:
            for name, definition in package.definitions.items():
                await self._try_patches(name, definition)
        return packages

    async def _import_jobs(self, folder: Path, entry_points: dict[str, str]) -> object:
        """Import the jobs in a separate process, and return the definitions that it reports."""
        order = Order(
            folder=str(folder),
            entry_points=entry_points,
            timeout_seconds=_IMPORT_SECONDS,
            memory_mib=_IMPORT_MEMORY_MIB,
        )
        deadline = time.monotonic() + _IMPORT_SECONDS + _DEADLINE_MARGIN_SECONDS
        async with broker.serving() as dial:
            ending = await self._launcher.run(
                order, dial, seconds_left=lambda: deadline - time.monotonic(), must_stop=lambda: False
            )
        if ending.error is None:
            return ending.result
        if ending.error.startswith("ModuleNotFoundError"):
            raise errors.Refused(f"the trial failed: {ending.error}; {_MISSING_MODULE_REMEDY}")
        raise errors.Refused(f"the trial failed: {ending.error}")

    async def _check_definitions(self, reported: object) -> dict[str, Definition]:
        """Return the reported definitions, with their schedules in the stored spelling. Raises Refused."""
        catalogue = await self._databases.database(CONTROLLER).run(store.catalogue, read_only=True)
        installed = catalogue.definitions
        try:
            declared = decoding.convert(reported, dict[str, Definition])
            definitions = {name: schedule.normalized(definition) for name, definition in declared.items()}
            for name, definition in definitions.items():
                # A new version may keep the job's schedule, even one that only an earlier release accepted.
                if name not in installed or installed[name].schedule != definition.schedule:
                    schedule.check(definition, time.time())
                patches.parse(definition)
        except (ValueError, msgspec.ValidationError) as error:
            raise errors.Refused(str(error)) from error
        return definitions

    async def _try_patches(self, name: str, definition: Definition) -> None:
        pattern = re.escape(JobId(name).database)
        if definition.per_model:
            pattern += "-[0-9a-f]{12}"  # This is the end of a model's uuid, as in `JobId.database`.
        for database in await self._databases.names():
            if not re.fullmatch(pattern, database):
                continue
            try:
                await patches.apply(self._databases.database(database), definition, _PATCHES_SECONDS, roll_back=True)
            except errors.NoDatabase:
                continue  # Its model has been destroyed in the meantime.
            except errors.LATER as error:
                remedy = f"if job {name} keeps a transaction open, pause it first"
                raise errors.Refused(f"the patches could not be tried on {database}: {error}; {remedy}") from error
            except errors.Refused as error:
                raise errors.Refused(f"the patches failed on {database}: {error}") from error


def _check_wheels(contents: Mapping[Wheel, bytes]) -> None:
    compatibility.check(contents, PROVIDED)
    for wheel, content in contents.items():
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            paths = archive.namelist()
        for path in paths:
            if match := _RESERVED_MODULE.match(path):
                raise errors.Refused(
                    f"{wheel} has a module {match['module']}, which is shadowed by one of HA Controller's own: "
                    "rename it"
                )


def _job_name(entry_point: str) -> str:
    """Return the name of the job with this entry point. Raises Refused."""
    name = hyphenated(entry_point)
    if not _JOB_NAME.fullmatch(name):
        raise errors.Refused(
            f"{entry_point!r} is not a valid job name: use up to 40 characters from a-z and 0-9, with - between words"
        )
    if not statements.is_database_name(JobId(name).database):
        raise errors.Refused(f"SQLite reserves the name {name} for its files: rename the entry point")
    return name
