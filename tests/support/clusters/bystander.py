"""An observer that polls one lease's row while faults hit the lease's holders.

It reports when the row last changed, which holder changed it, and its own longest wait for a response. That wait
measures the delay caused by the database and the machine. Adding it to a time limit makes the limit test only the
leases, however busy the machine is.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from dataclasses import dataclass
from typing import Any

from controller.leases import Key
from dbaccessor import errors
from dbaccessor.client.aio.database import Database

POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Change:
    """A state of the row and its holder's heartbeat, and the time when it was first observed."""

    at: float
    holder: str
    renewals: int


class Bystander:
    """A context manager that polls on its own thread. `connector` is a Database connector that must not be shared."""

    def __init__(self, connector: Any, key: Key) -> None:
        self._connector = connector
        self._key = key
        self._changes: list[Change] = []
        self._answers: list[float] = []
        self._failure: BaseException | None = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="bystander")

    def __enter__(self) -> Bystander:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        if self._failure is not None:
            raise self._failure

    @property
    def sees_it(self) -> bool:
        return bool(self._changes)

    def longest_wait(self, since: float, until: float) -> float:
        """Return the longest gap between two responses that overlaps this interval, minus the polling interval."""
        answers = list(self._answers)
        before = max((at for at in answers if at <= since), default=since)
        times = [before, *(at for at in answers if since < at < until), until]
        return max(0.0, max(b - a for a, b in itertools.pairwise(times)) - POLL_SECONDS)

    def last_change_by(self, holder: str, until: float) -> float:
        """Return when the holder's last change before `until` was first observed."""
        return max(change.at for change in list(self._changes) if change.holder == holder and change.at <= until)

    def _run(self) -> None:
        try:
            asyncio.run(self._poll())
        except BaseException as error:
            self._failure = error

    async def _poll(self) -> None:
        leases = Database(self._connector, "leases")
        sql = (
            "SELECT l.holder, l.renewals + coalesce(h.beats, 0) FROM lease AS l LEFT JOIN heartbeat AS h"
            " ON h.incarnation = l.incarnation WHERE namespace = ? AND model = ? AND name = ?"
        )
        where = (self._key.namespace, self._key.model, self._key.name)
        while not self._stop.is_set():
            try:
                rows = (await leases.read(sql, where, deadline_seconds=5)).rows
            except errors.DbAccessorError:
                continue
            self._answers.append(time.monotonic())
            if rows:
                holder, renewals = str(rows[0][0]), int(rows[0][1])
                if not self._changes or (self._changes[-1].holder, self._changes[-1].renewals) != (holder, renewals):
                    self._changes.append(Change(self._answers[-1], holder, renewals))
            await asyncio.sleep(POLL_SECONDS)
        leases.close()
