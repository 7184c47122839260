"""The job-pruner, a single-instance worker that deletes the data that jobs stored for a destroyed model.

It looks for records of jobs whose model has no row. Such a record proves that the operator has destroyed the model: a
record is created only while its model has a row, and only `destroy-model` leads to the deletion of that row. Both
tables are in the same database, so a restore cannot separate them. A job's database without a record is never deleted.
"""

from __future__ import annotations

import functools
from typing import Final

from controller.leases import Responsibility
from controller.node import Databases
from controller.poller import Poller
from controller.scheduler import runs
from controller.scheduler.records import JobId
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

NAME: Final = "job-pruner"

_EVERY_SECONDS = 60.0
_JOBS_OF_DESTROYED_MODELS: Final = (
    "SELECT name, model FROM controller_job WHERE model != '' AND model NOT IN (SELECT uuid FROM model)"
)


class JobPruner(Poller):
    """Deletes the database, the record and the runs of each job of a destroyed model.

    No database is missed, because a job's record is created before its database, and deleted after it.
    """

    without = "cannot delete the job databases of deleted models"

    def __init__(self, responsibility: Responsibility, databases: Databases) -> None:
        self.poll_seconds = _EVERY_SECONDS
        self._databases = databases
        self._controller_database = responsibility.fenced(databases.database(CONTROLLER))

    async def poll(self) -> bool:
        jobs = [JobId(name, model) for name, model in await self._controller_database.read(_JOBS_OF_DESTROYED_MODELS)]
        for job in jobs:
            # An interrupted restore makes every backup fail, and cannot be repeated without the model.
            await self._databases.abandon_replacement(job.database)
            await self._databases.delete(job.database)
            await self._controller_database.run(functools.partial(_delete_rows, job))
        return bool(jobs)


async def _delete_rows(job: JobId, tx: Transaction) -> None:
    await tx.execute("DELETE FROM controller_job WHERE name = ? AND model = ?", job)
    await runs.delete_all(tx, job)
    await tx.execute("DELETE FROM fence WHERE name = ?", (str(job.lease),))
