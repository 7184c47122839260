"""This controller's cache of the installed jobs and of their records.

The cache may be out of date. A worker uses it only to decide when to act, and then checks the record again in the
transaction that changes it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple

from controller.poller import DEADLINE_SECONDS
from controller.scheduler import store
from controller.scheduler.records import JobId, Record
from controller.scheduler.store import Catalogue, StoredRecord
from dbaccessor.client.aio.database import Database, Transaction

_COUNTERS_QUERY: Final = (
    "SELECT coalesce((SELECT count FROM change_counter WHERE subject = 'jobs'), 0),"
    " coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'controller_job'), 0)"
)


class _Counters(NamedTuple):
    """Two numbers that increase on changes: the catalogue's revision, and the latest change number of any record."""

    revision: int
    change_number: int


class _Changes(NamedTuple):
    """The changes read from the database. `catalogue` is None if it is unchanged."""

    counters: _Counters
    catalogue: Catalogue | None
    records: dict[JobId, StoredRecord]


_NOTHING_READ: Final = _Counters(revision=-1, change_number=0)


class Mirror:
    """A cache of the catalogue and of the jobs' records. `epoch` returns the cluster's current epoch."""

    def __init__(self, database: Database, epoch: Callable[[], object]) -> None:
        self.catalogue = Catalogue()
        self._database = database
        self._current_epoch = epoch
        self._cached_epoch: object = None
        self._records: dict[JobId, StoredRecord] = {}
        self._counters = _NOTHING_READ
        self._refreshing = asyncio.Lock()

    def record(self, job: JobId) -> Record:
        """Return the job's record, or its initial record if none is stored yet."""
        if job in self._records:
            return self._records[job].record
        if job.model:
            return self.record(JobId(job.name)).for_new_model()
        return store.NO_RECORD.record

    def remember(self, job: JobId, stored: StoredRecord) -> None:
        """Put a record into the cache, unless the cache has a newer one."""
        if stored.change_number > self._records.get(job, store.NO_RECORD).change_number:
            self._records[job] = stored

    async def refresh(self, *, confirmed: bool = False) -> None:
        """Read what has changed. Without `confirmed`, the read is cheaper, but a deposed leader may hide a change."""
        async with self._refreshing:
            epoch = self._current_epoch()
            if epoch != self._cached_epoch:  # A new epoch, such as after a restore, may have reset the counters.
                self._cached_epoch = epoch
                self._records = {}
                self._counters = _NOTHING_READ
            counters = await self._database.read(
                _COUNTERS_QUERY,
                consistency="linearizable" if confirmed else "leader",
                deadline_seconds=DEADLINE_SECONDS,
            )
            if _Counters(*counters.one()) == self._counters:
                return
            changes = await self._database.run(self._read_changes, read_only=True, deadline_seconds=DEADLINE_SECONDS)
            self._counters = changes.counters
            if changes.catalogue is not None:
                self.catalogue = changes.catalogue
            for job, stored in changes.records.items():
                self.remember(job, stored)

    async def _read_changes(self, tx: Transaction) -> _Changes:
        rows = await tx.query(_COUNTERS_QUERY)
        counters = _Counters(*rows.one())
        catalogue = None
        if counters.revision != self._counters.revision:
            catalogue = await store.catalogue(tx)
        records = await store.records_after(tx, self._counters.change_number)
        return _Changes(counters, catalogue, records)
