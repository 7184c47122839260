"""Replaces a job's database with its content in a backup, for the `restore-database` action.

The job is paused first, and stays paused, because older data may make it repeat work. Correctness doesn't depend on the
pause, which the operator can end at any time. The new content has no fence, so a worker that has used the old content
fails its next transaction and loses its lease. The next worker raises a new fence, and applies the missing patches.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from controller.domain.models import store as model_store
from controller.leases import fence
from controller.scheduler import store
from controller.scheduler.manager import JobManager
from controller.scheduler.records import JobId, Record
from controller.transactor import run_idempotent
from controller.unit import job_databases
from controller.unit.job_databases import Restored
from dbaccessor import errors
from dbaccessor.backup import archive, loading, sqlite_files
from dbaccessor.backup.loading import Source
from dbaccessor.backup.page_file import PageFile
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

_STOP_SECONDS = 60.0
_POLL_SECONDS: Final = 0.2


async def restore(manager: JobManager, file: Path, database: str, old_copy: Path) -> Restored:
    """Pause the job, and replace its database. Any old content is saved in `old_copy`. Raises DbAccessorError.

    `file` is a backup, or the old copy from an earlier restore. It is verified before the job is paused.
    """
    job, model_name = await _find_job(manager, database)

    async def require_model(tx: Transaction) -> None:
        if job.model:
            await model_store.require_database(tx, job.model)

    await loading.require_support(manager.databases.connector)
    async with open_content(file, database) as (made, source):
        controller = manager.databases.database(CONTROLLER)
        await run_idempotent(controller, lambda tx: store.change_record(tx, job, Record.pause))
        try:
            await _wait_until_stopped(manager, job)
            if database not in await manager.databases.names():  # This would wait for an unfinished replacement.
                await manager.databases.create(database, provided=require_model)
            await manager.databases.replace(database, source, old_copy)
        except errors.DbAccessorError as error:
            # An error that means "try again later" would also tell the operator that nothing was changed.
            kind = errors.Indefinite if isinstance(error, (errors.Indefinite, *errors.LATER)) else errors.Refused
            raise kind(f"{error}; job {job.name} stays paused until you run resume-job") from error
    return Restored(job=job.name, model=model_name, made=made)


async def _find_job(manager: JobManager, database: str) -> tuple[JobId, str]:
    """Return the job that uses this database, and the name of its model. Raises Refused."""
    await manager.refresh(confirmed=True)
    for job, model_name in manager.jobs().items():
        if job.database == database:
            return job, model_name or ""
    raise errors.Refused(
        f"no installed job uses the database {database}: look up the name with list-jobs, or install the job first"
    )


@contextlib.asynccontextmanager
async def open_content(file: Path, database: str) -> AsyncIterator[tuple[str, Source]]:
    """Yield the time of the backup, or "" for an old copy, and the verified content to load. Raises Refused."""
    async with contextlib.AsyncExitStack() as resources:
        if job_databases.is_old_copy(file, database):
            made = ""
            source = await resources.enter_async_context(loading.open_source(lambda: _open_old_copy(file)))
        else:
            manifest, source = await resources.enter_async_context(loading.open_backup(file, database))
            made = manifest.made
        await _remove_fence(source)
        yield made, source


def _open_old_copy(file: Path) -> PageFile:
    try:
        with archive.scratch_folder() as folder:
            return sqlite_files.to_loadable(file, Path(folder))
    except OSError as error:
        raise errors.Refused(f"{file} cannot be copied: {error.strerror or error}") from error


async def _remove_fence(source: Source) -> None:
    """Drop the saved fence. It could admit the present holder or, if it is from another cluster, lock out all."""
    await source.call(PageFile.drop_table, fence.TABLE)


async def _wait_until_stopped(manager: JobManager, job: JobId) -> None:
    """Wait until the job's lease is free, which means that its process has ended. Raises Refused."""
    deadline = asyncio.get_running_loop().time() + _STOP_SECONDS
    while asyncio.get_running_loop().time() < deadline:
        with contextlib.suppress(*errors.LATER):
            await manager.refresh(confirmed=True)
            if not manager.holder(job):
                return
        await asyncio.sleep(_POLL_SECONDS)
    raise errors.Refused(
        f"{job.database} was not replaced, because its job has not stopped within {_STOP_SECONDS:g} s: see list-jobs"
    )
