"""Reads and writes what the controller database stores about jobs: packages, wheels, settings and records.

Each function runs inside its caller's transaction. The runs table has its own module, `runs`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from controller import changes
from controller.domain import paused_copy
from controller.domain.models import store as model_store
from controller.jobs.definition import Definition
from controller.plugins.rollout import Release, Wheel
from controller.plugins.wheel_table import WheelTable
from controller.scheduler.records import JobId, Record
from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.client.aio.database import Transaction
from dbaccessor.support import decoding

WHEELS: Final = WheelTable("controller_job_wheel", remedy="remove and reinstall its package")
# This limits the wheels of all jobs together, because every Raft snapshot and every backup contains them.
MAX_BYTES = 128 << 20

# A removed package keeps its row, without a state, so that a retry of the removal can be recognized.
_PACKAGES: Final = "SELECT state FROM controller_job_package WHERE state IS NOT NULL ORDER BY name"


class Package(msgspec.Struct, frozen=True, rename="kebab"):
    """An installed wheel with jobs. It is stored as JSON, so the names of the fields must not change.

    `wheels` has this wheel and its dependencies. The keys of `entry_points` and `definitions` are the jobs' names.
    """

    wheel: Wheel
    wheels: tuple[Wheel, ...]
    entry_points: dict[str, str]
    definitions: dict[str, Definition]

    @property
    def digest(self) -> str:
        """A hash that changes whenever one of the wheels does."""
        return Release(wheels=self.wheels).digest


class Catalogue(msgspec.Struct, frozen=True):
    """All installed packages, and the settings from `hactl job-config`, by the job's name and the setting's key.

    `revision` rises with every change of a package or a setting. No job runs in a paused copy of a cluster.
    """

    revision: int = 0
    packages: tuple[Package, ...] = ()
    settings: dict[str, dict[str, str]] = {}
    is_paused_copy: bool = False

    def __repr__(self) -> str:
        return f"Catalogue(revision={self.revision}, …)"  # Settings may be secrets.

    @property
    def jobs(self) -> dict[str, Package]:
        """The package of each job, by the job's name."""
        return {name: package for package in self.packages for name in package.definitions}

    @property
    def definitions(self) -> dict[str, Definition]:
        return {name: package.definitions[name] for name, package in self.jobs.items()}

    def package_of(self, name: str) -> Package:
        """Return the package of the job with this name. Raises Refused if there is no such job."""
        jobs = self.jobs
        if name not in jobs:
            raise errors.Refused(f"there is no job {name}; installed: {', '.join(sorted(jobs)) or 'none'}")
        return jobs[name]

    def definition_of(self, name: str) -> Definition:
        """Return the definition of the job with this name. Raises Refused if there is no such job."""
        return self.package_of(name).definitions[name]


class StoredRecord(NamedTuple):
    """A job's record, with the number of the change that wrote it. Change numbers increase across all jobs."""

    change_number: int
    record: Record


NO_RECORD: Final = StoredRecord(change_number=0, record=Record())


async def revision(tx: Transaction) -> int:
    """Return the catalogue's current revision, without reading the catalogue."""
    return await changes.count(tx.query, changes.JOBS)


async def catalogue(tx: Transaction) -> Catalogue:
    settings: dict[str, dict[str, str]] = {}
    for job, name, value in await tx.query("SELECT job, name, value FROM controller_job_setting"):
        settings.setdefault(job, {})[name] = value
    packages = tuple(decoding.from_json(state, Package) for (state,) in await tx.query(_PACKAGES))
    return Catalogue(await revision(tx), packages, settings, await paused_copy.is_paused(tx))


async def put_setting(tx: Transaction, job: str, name: str, value: str) -> None:
    """Store a job's setting. The value "" removes the setting."""
    await tx.execute("DELETE FROM controller_job_setting WHERE job = ? AND name = ?", (job, name))
    if value:
        await tx.execute("INSERT INTO controller_job_setting VALUES (?, ?, ?)", (job, name, value))
    await changes.bump(tx, changes.JOBS)


async def put_packages(
    tx: Transaction, change_id: str, packages: Mapping[str, Package | None], contents: Mapping[Wheel, bytes]
) -> None:
    """Store these packages by their names, and remove those that are None. Raises Refused.

    `contents` has the bytes of the new wheels. The records, settings and databases of a removed package's jobs stay.
    """
    for name, package in packages.items():
        state = None if package is None else msgspec.json.encode(package).decode()
        await tx.execute("INSERT OR REPLACE INTO controller_job_package VALUES (?, ?, ?)", (name, state, change_id))
    installed = (await catalogue(tx)).packages
    _refuse_duplicate_jobs(installed)
    wheels = {wheel.sha256: wheel for package in installed for wheel in package.wheels}.values()
    if contents and sum(wheel.size for wheel in wheels) > MAX_BYTES:
        raise errors.Refused(f"the wheels of all jobs would exceed {MAX_BYTES >> 20} MiB: remove a package")
    await WHEELS.update(tx, contents, keep=wheels)
    await changes.bump(tx, changes.JOBS)


def _refuse_duplicate_jobs(packages: Collection[Package]) -> None:
    owners: dict[str, Wheel] = {}
    for package in packages:
        for job in package.definitions:
            if job in owners:
                raise errors.Refused(
                    f"{owners[job]} and {package.wheel} both define a job named {job}: rename one entry point"
                )
            owners[job] = package.wheel


async def changed_by(tx: Transaction, change_id: str) -> Collection[str]:
    """Return the names of the packages whose last change has this id."""
    rows = await tx.query("SELECT name FROM controller_job_package WHERE change_id = ?", (change_id,))
    return {name for (name,) in rows}


async def read_record(tx: Transaction, job: JobId) -> StoredRecord:
    """Return the job's record, or its initial record if none is stored yet."""
    rows = await tx.query("SELECT changed, state FROM controller_job WHERE name = ? AND model = ?", job)
    row = rows.first()
    if row is not None:
        return StoredRecord(row["changed"], decoding.from_json(row["state"], Record))
    if job.model:
        without_model = await read_record(tx, JobId(job.name))
        return NO_RECORD._replace(record=without_model.record.for_new_model())
    return NO_RECORD


async def write_record(tx: Transaction, job: JobId, record: Record, *, replaces: StoredRecord) -> StoredRecord:
    """Store a record, unless it equals the one that `read_record` returned. Raises Refused if its model is gone."""
    if record == replaces.record:
        return replaces
    if job.model and replaces.change_number == NO_RECORD.change_number:
        # The pruner takes a record without a model as proof that the model was destroyed.
        await model_store.require_database(tx, job.model)
    state = msgspec.json.encode(record).decode()
    # The change number is the table's AUTOINCREMENT key, so replacing the row gives it a new one.
    result = await tx.execute(
        "INSERT OR REPLACE INTO controller_job (name, model, state) VALUES (?, ?, ?)", (*job, state)
    )
    return StoredRecord(result.last_insert_id or 0, record)


async def change_record(tx: Transaction, job: JobId, change: Callable[[Record], Record]) -> StoredRecord:
    """Apply `change` to the job's record. If it may start, end or skip a run, call `runs.change_record` instead."""
    stored = await read_record(tx, job)
    return await write_record(tx, job, change(stored.record), replaces=stored)


async def records_of(tx: Transaction, name: str) -> dict[JobId, Record]:
    """Return the stored records of the job with this name, for all models."""
    rows = await tx.query("SELECT model, state FROM controller_job WHERE name = ?", (name,))
    return {JobId(name, model): decoding.from_json(state, Record) for model, state in rows}


async def records_after(tx: Transaction, change_number: int) -> dict[JobId, StoredRecord]:
    """Return the records of all jobs that were written after the change with this number."""
    rows = await tx.query("SELECT name, model, changed, state FROM controller_job WHERE changed > ?", (change_number,))
    return {
        JobId(name, model): StoredRecord(number, decoding.from_json(state, Record))
        for name, model, number, state in rows
    }


def pause_in(database: Path, missing: Collection[str]) -> None:
    """Pause the jobs whose databases are `missing`, in a controller database that is being restored.

    Otherwise a job would continue on an empty database, and might repeat all its work. Raises BadArchive.
    """
    try:
        with closing(archive.connect(database)) as connection:
            if not connection.execute("PRAGMA table_info(controller_job)").fetchall():
                return
            for name, model, state in connection.execute("SELECT name, model, state FROM controller_job").fetchall():
                if JobId(name, model).database in missing:
                    paused = msgspec.json.encode(decoding.from_json(state, Record).pause()).decode()
                    update = "UPDATE controller_job SET state = ? WHERE name = ? AND model = ?"
                    connection.execute(update, (paused, name, model))
    except (sqlite3.Error, msgspec.DecodeError, TypeError) as error:
        raise archive.BadArchive(f"the backup's list of jobs cannot be read: {error}") from error


def packages_in(database: Path) -> list[str]:
    """Return the packages with jobs in a controller database that was taken from a backup. Raises BadArchive."""
    try:
        with closing(archive.open_database(database)) as connection:
            if not connection.execute("PRAGMA table_info(controller_job_package)").fetchall():
                return []  # The backup was made before there were jobs.
            return [str(decoding.from_json(state, Package).wheel) for (state,) in connection.execute(_PACKAGES)]
    except (sqlite3.Error, msgspec.DecodeError, TypeError) as error:
        raise archive.BadArchive(f"the backup's list of jobs cannot be read: {error}") from error
