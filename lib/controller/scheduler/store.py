"""Keeps job packages, their wheels, the settings from hactl, and each job's record in the controller database."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from controller import changes
from controller.domain.models import store as model_store
from controller.jobs.definition import Definition
from controller.plugins.rollout import Release, Wheel
from controller.plugins.wheel_table import WheelTable
from controller.scheduler.records import JobId, Record
from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.client.aio.database import Transaction
from dbaccessor.support import decoding

WHEELS: Final = WheelTable("controller_job_wheel", remedy="remove and install its package")
# Every snapshot and every backup has all wheels.
MAX_BYTES = 128 << 20

_SUBJECT: Final = "jobs"  # Counts the changes of packages and settings.
_PACKAGES: Final = "SELECT state FROM controller_job_package WHERE state IS NOT NULL ORDER BY name"


class Package(msgspec.Struct, frozen=True, rename="kebab"):
    """A wheel with jobs. `wheels` has it and its dependencies. The two dictionaries are by the job's name."""

    wheel: Wheel
    wheels: tuple[Wheel, ...]
    entry_points: dict[str, str]
    definitions: dict[str, Definition]

    @property
    def digest(self) -> str:
        return Release(wheels=self.wheels).digest


class Catalogue(msgspec.Struct, frozen=True):
    """The installed packages, and the settings by job and key, as of the change number `revision`."""

    revision: int = 0
    packages: tuple[Package, ...] = ()
    settings: dict[str, dict[str, str]] = {}

    def __repr__(self) -> str:
        return f"Catalogue(revision={self.revision}, …)"  # Settings may be secrets.

    @property
    def jobs(self) -> dict[str, Package]:
        return {name: package for package in self.packages for name in package.definitions}

    @property
    def definitions(self) -> dict[str, Definition]:
        return {name: package.definitions[name] for name, package in self.jobs.items()}

    def package_of(self, name: str) -> Package:
        if name not in (jobs := self.jobs):
            raise errors.Refused(f"there is no job {name}; installed: {', '.join(sorted(jobs)) or 'none'}")
        return jobs[name]


async def revision(tx: Transaction) -> int:
    return await changes.count(tx.query, _SUBJECT)


async def catalogue(tx: Transaction) -> Catalogue:
    settings: dict[str, dict[str, str]] = {}
    for job, name, value in await tx.query("SELECT job, name, value FROM controller_job_setting"):
        settings.setdefault(job, {})[name] = value
    packages = tuple(decoding.from_json(state, Package) for (state,) in await tx.query(_PACKAGES))
    return Catalogue(await revision(tx), packages, settings)


async def put_setting(tx: Transaction, job: str, name: str, value: str) -> None:
    """Store a job's setting. The value "" removes the setting."""
    await tx.execute("DELETE FROM controller_job_setting WHERE job = ? AND name = ?", (job, name))
    if value:
        await tx.execute("INSERT INTO controller_job_setting VALUES (?, ?, ?)", (job, name, value))
    await changes.bump(tx, _SUBJECT)


async def put_packages(
    tx: Transaction, change_id: str, packages: Mapping[str, Package | None], contents: Mapping[Wheel, bytes]
) -> None:
    """Replace these packages, or remove those with None. Their records, settings and databases stay. Raises Refused."""
    for name, package in packages.items():
        state = None if package is None else msgspec.json.encode(package).decode()
        await tx.execute("INSERT OR REPLACE INTO controller_job_package VALUES (?, ?, ?)", (name, state, change_id))
    installed = (await catalogue(tx)).packages
    owners: dict[str, Wheel] = {}
    for package in installed:
        for job in package.definitions:
            if (other := owners.setdefault(job, package.wheel)) != package.wheel:
                raise errors.Refused(f"{other} and {package.wheel} both have a job {job}: rename one entry point")
    wheels = {wheel.sha256: wheel for package in installed for wheel in package.wheels}.values()
    if contents and sum(wheel.size for wheel in wheels) > MAX_BYTES:
        raise errors.Refused(f"the wheels of all jobs would have more than {MAX_BYTES >> 20} MiB: remove a package")
    await WHEELS.update(tx, contents, keep=wheels)
    await changes.bump(tx, _SUBJECT)


async def changed_by(tx: Transaction, change_id: str) -> Collection[str]:
    """Return the packages whose last change has this id."""
    found = await tx.query("SELECT name FROM controller_job_package WHERE change_id = ?", (change_id,))
    return {name for (name,) in found}


async def change_record(tx: Transaction, job: JobId, change: Callable[[Record], Record]) -> tuple[int, Record]:
    """Return the new record with its change number, which rises with every change of any record."""
    found = (await tx.query("SELECT changed, state FROM controller_job WHERE name = ? AND model = ?", job)).first()
    changed, before = (0, Record()) if found is None else (found[0], decoding.from_json(found[1], Record))
    if found is None and job.model:
        before = (await change_record(tx, JobId(job.name), lambda record: record))[1].for_new_model()
    if (after := change(before)) == before:
        return changed, after
    if found is None and job.model:
        # The pruner takes a record without a model as proof that the model was destroyed.
        await model_store.require_database(tx, job.model)
    row = (*job, msgspec.json.encode(after).decode())
    written = await tx.execute("INSERT OR REPLACE INTO controller_job (name, model, state) VALUES (?, ?, ?)", row)
    return written.last_insert_id or 0, after


async def records_of(tx: Transaction, name: str) -> dict[JobId, Record]:
    found = await tx.query("SELECT model, state FROM controller_job WHERE name = ?", (name,))
    return {JobId(name, model): decoding.from_json(state, Record) for model, state in found}


async def records_after(tx: Transaction, changed: int) -> dict[JobId, tuple[int, Record]]:
    found = await tx.query("SELECT name, model, changed, state FROM controller_job WHERE changed > ?", (changed,))
    return {JobId(name, model): (number, decoding.from_json(state, Record)) for name, model, number, state in found}


def packages_in(database: Path) -> list[str]:
    """Return the job packages in this copy of a controller database. Raises BadArchive."""
    try:
        with closing(archive.open_database(database)) as copy:
            if not copy.execute("PRAGMA table_info(controller_job_package)").fetchall():
                return []
            return [str(decoding.from_json(state, Package).wheel) for (state,) in copy.execute(_PACKAGES)]
    except (sqlite3.Error, msgspec.DecodeError, TypeError) as error:
        raise archive.BadArchive(f"the backup's list of jobs cannot be read: {error}") from error
