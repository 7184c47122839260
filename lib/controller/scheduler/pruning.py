"""The job-pruner, a worker on one controller: deletes the jobs' databases and records of deleted models."""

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
_GONE: Final = "SELECT name, model FROM controller_job WHERE model != '' AND model NOT IN (SELECT uuid FROM model)"


class JobPruner(Poller):
    """Deletes the jobs' databases and records of deleted models.

    A job has its record before its database, and no database is created for a deleted model. So none is missed.
    """

    without = "the jobs' databases of deleted models stay"

    def __init__(self, held: Responsibility, databases: Databases) -> None:
        self.poll_seconds = _EVERY_SECONDS
        self._databases = databases
        self._controller = held.fenced(databases.database(CONTROLLER))

    async def poll(self) -> bool:
        gone = [JobId(*row) for row in await self._controller.read(_GONE)]
        for job in gone:
            await self._databases.delete(job.database)
            await self._controller.run(functools.partial(_forget, job))
        return bool(gone)


async def _forget(job: JobId, tx: Transaction) -> None:
    await tx.execute("DELETE FROM controller_job WHERE name = ? AND model = ?", job)
    await runs.forget(tx, job)
    await tx.execute("DELETE FROM fence WHERE name = ?", (str(job.lease),))
