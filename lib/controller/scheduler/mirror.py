"""This controller's copy of the installed jobs and their records. It only tells workers when to ask the database."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from controller.poller import DEADLINE_SECONDS
from controller.scheduler import store
from controller.scheduler.records import JobId, Record
from controller.scheduler.store import Catalogue
from dbaccessor.client.aio.database import Database, Transaction

_COUNTERS: Final = (
    "SELECT coalesce((SELECT count FROM change_counter WHERE subject = 'jobs'), 0),"
    " coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'controller_job'), 0)"
)
_NEW: Final = (0, Record())


class Mirror:
    """A cache of the catalogue and the jobs' records. It may be out of date until `refresh`."""

    def __init__(self, database: Database, epoch: Callable[[], object]) -> None:
        self.catalogue = Catalogue()
        self._database = database
        self._epoch = epoch
        self._read_in: object = None
        self._records: dict[JobId, tuple[int, Record]] = {}
        self._counters: tuple[int, int] = (-1, 0)
        self._reading = asyncio.Lock()

    def record(self, job: JobId) -> Record:
        if job.model and job not in self._records:
            return self.record(JobId(job.name)).for_new_model()
        return self._records.get(job, _NEW)[1]

    def note(self, job: JobId, changed: int, record: Record) -> None:
        """Keep the record, unless a later one is known."""
        if changed > self._records.get(job, _NEW)[0]:
            self._records[job] = changed, record

    async def refresh(self, *, confirmed: bool = False) -> None:
        """Read what has changed. Unless `confirmed`, a deposed leader may hide a change for a moment."""
        async with self._reading:
            await self._refresh(confirmed)

    async def _refresh(self, confirmed: bool) -> None:
        if (epoch := self._epoch()) != self._read_in:  # A new epoch may have set the counters back.
            self._read_in = epoch
            self._records = {}
            self._counters = (-1, 0)
        known = self._counters
        counters = await self._database.read(
            _COUNTERS, consistency="linearizable" if confirmed else "leader", deadline_seconds=DEADLINE_SECONDS
        )
        if counters.one() == known:
            return

        async def read(tx: Transaction) -> tuple[Catalogue | None, dict[JobId, tuple[int, Record]], tuple[int, int]]:
            revision, changed = (await tx.query(_COUNTERS)).one()
            catalogue = None if revision == known[0] else await store.catalogue(tx)
            return catalogue, await store.records_after(tx, known[1]), (revision, changed)

        catalogue, records, now = await self._database.run(read, read_only=True, deadline_seconds=DEADLINE_SECONDS)
        self.catalogue = catalogue or self.catalogue
        self._counters = now
        for job, (changed, record) in records.items():
            self.note(job, changed, record)
