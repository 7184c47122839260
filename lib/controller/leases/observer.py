"""Polls the leases and heartbeats on behalf of all workers on this controller that are waiting for a lease.

A single query returns all heartbeats and the leases that have changed since the previous poll. The observer sends it
several times a second while a worker is waiting, immediately when a claim needs fresh data, and otherwise every two
seconds. The result does not reveal deleted rows, so the observer also reads the whole table every ten minutes.
`controller.leases.observed_state` uses the results to decide which leases are free.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import random
from collections import Counter
from collections.abc import Callable
from typing import Final

from controller.leases.clock import Clock
from controller.leases.lease import Key
from controller.leases.observed_state import Holder, ObservedState
from controller.leases.renewer import Renewer
from controller.leases.store import Changes, LeaseStore
from controller.leases.timing import Timing
from dbaccessor import errors
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

MAX_WAITING: Final = 16384

# The polling interval while no worker is waiting for a lease.
_IDLE_SECONDS = 2.0
# The interval between full reads of the lease table. Reports may show a deleted lease until the next full read.
ALL_SECONDS: Final = 600.0
# After each query, at most this many waiters are notified that their lease is free: thousands of claims would block the
# event loop for most of a second. The choice is random, so that the controllers begin with different leases.
TOLD_AT_ONCE: Final = 512
_STOPPED_MESSAGE = "the lease manager has stopped"


class Observer:
    """Polls the leases, and passes each result to `renewer` to compare with the leases that this controller holds.

    The lease manager calls `run`. `epoch` returns the cluster's current epoch.
    """

    def __init__(
        self,
        store: LeaseStore,
        incarnation: str,
        epoch: Callable[[], object],
        timing: Timing,
        clock: Clock,
        renewer: Renewer,
    ) -> None:
        self.observed = ObservedState(incarnation)
        self.problem = "the leases have not been read yet"
        self.polled_at: float | None = None
        self.lookups = Counter({"done": 0, "failed": 0})
        self._store = store
        self._epoch = epoch
        self._timing = timing
        self._clock = clock
        self._renewer = renewer
        self._waiting: dict[asyncio.Future[None], Key] = {}
        # The earliest time at which an awaited lease expires. Set to -inf to make `_notify` check every waiter again.
        self._next_expiry = -math.inf
        # The holders of the awaited leases as of when `_notify` last checked every waiter.
        self._holders: set[Holder] = set()
        self._has_more_to_notify = False
        self._poll_requests: set[asyncio.Future[None]] = set()
        self._ended = False
        self._full_read_due = 0.0
        self._wake = asyncio.Event()

    async def run(self) -> None:
        while True:
            self._wake.clear()
            await self._poll()
            self._notify()
            if self._poll_requests and not self.problem:
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._seconds_until_poll()):
                    await self._wake.wait()

    async def wait_until_free(self, key: Key) -> None:
        """Wait until a read of the lease table shows that the lease may be claimed.

        Raises Refused if too many callers are waiting, and NotReady if the observer has stopped.
        """
        self._check_running()
        if self.waiting >= MAX_WAITING:
            raise errors.Overloaded(f"{self.waiting} callers are already waiting for leases")
        waiter = asyncio.get_running_loop().create_future()
        self._waiting[waiter] = key
        self._next_expiry = -math.inf
        self._wake.set()
        try:
            await waiter
        finally:
            del self._waiting[waiter]

    async def poll_now(self, deadline: float) -> None:
        """Read the leases now, and wait until the result is in `observed`.

        Raises NotReady at the deadline, or if the observer has stopped.
        """
        self._check_running()
        request = asyncio.get_running_loop().create_future()
        self._poll_requests.add(request)
        self._wake.set()
        try:
            async with asyncio.timeout_at(deadline):
                await request
        except TimeoutError as error:
            raise errors.NotReady(f"the leases could not be read in time: {self.problem or 'no answer'}") from error
        finally:
            self._poll_requests.discard(request)

    def end(self) -> None:
        """Stop the observer. All waiting callers get NotReady."""
        self._ended = True
        for waiter in (*self._poll_requests, *self._waiting):
            if not waiter.done():
                waiter.set_exception(errors.NotReady(_STOPPED_MESSAGE))

    def _check_running(self) -> None:
        if self._ended:
            raise errors.NotReady(_STOPPED_MESSAGE)

    def is_current(self) -> bool:
        """Return whether all leases have been read in the current epoch. Discard what was read in an earlier one."""
        self.observed.set_epoch(self._epoch())
        return self.observed.complete

    @property
    def waiting(self) -> int:
        return len(self._waiting)

    async def _poll(self) -> None:
        requests = list(self._poll_requests)
        epoch = self._epoch()
        claim_count = self._renewer.claim_count
        self.observed.set_epoch(epoch)
        seconds = max(1.0, self._timing.failover_seconds)
        mark = self.observed.mark if self._clock.monotonic() < self._full_read_due else 0
        try:
            changes = await self._fetch_changes(mark, seconds)
        except errors.DbAccessorError as error:
            self.problem = str(error)
            self.lookups["failed"] += 1
            return
        if self._epoch() != epoch:
            self.lookups["failed"] += 1
            self.problem = "the cluster's epoch changed while the leases were being read"
            return
        self.observed.record_changes(changes, self._clock.monotonic())
        self._renewer.detect_lost_leases(claim_count, changes)
        self.polled_at = self._clock.monotonic()
        self.problem = ""
        if changes.rows or changes.complete:
            self._next_expiry = -math.inf
        if changes.complete:
            self._full_read_due = self.polled_at + ALL_SECONDS
        self.lookups["done"] += 1
        for request in requests:
            if not request.done():
                request.set_result(None)
            self._poll_requests.discard(request)

    async def _fetch_changes(self, mark: int, seconds: float) -> Changes:
        """Return the lease changes after `mark`, retrying once if there is no response within `failover_seconds`.

        The first timeout is short because a query to a leader whose machine has vanished is never answered. Waiting
        longer would delay takeovers, because this controller measures a lease's duration from when it sees the last
        renewal.
        """
        try:
            return await self._store.changes(mark, deadline_seconds=self._timing.failover_seconds)
        except errors.NotReady:
            return await self._store.changes(mark, deadline_seconds=seconds)

    def _notify(self) -> None:
        """Wake the callers of `wait_until_free` whose lease was free or expired at the time of the latest read."""
        if self.problem or self.polled_at is None:
            return
        if self._has_more_to_notify:
            self._next_expiry = -math.inf
        if self._next_expiry > -math.inf:
            # No row has changed. Check only the few holders' heartbeats, instead of thousands of waiters.
            renewed_until = min(map(self.observed.renewed_until, self._holders), default=math.inf)
            self._next_expiry = max(self._next_expiry, renewed_until)
        if self.polled_at < self._next_expiry:
            return
        self._next_expiry = math.inf
        self._holders = set()
        ready_waiters = []
        for waiter, key in self._waiting.items():
            free_at = self.observed.free_at(key)
            if free_at > self.polled_at:
                self._next_expiry = min(self._next_expiry, free_at)
                self._holders.add(self.observed.holder(key))
            elif not waiter.done():
                ready_waiters.append(waiter)
        self._has_more_to_notify = len(ready_waiters) > TOLD_AT_ONCE
        for waiter in random.sample(ready_waiters, TOLD_AT_ONCE) if self._has_more_to_notify else ready_waiters:
            waiter.set_result(None)

    def _seconds_until_poll(self) -> float:
        """Return the seconds until the next query: the next regular poll, or the expiry of an awaited lease."""
        if not self._waiting and not self._poll_requests:
            return _IDLE_SECONDS
        now = asyncio.get_running_loop().time()
        pause = ticks.following(now, self._timing.poll_seconds) - now
        return pause if self.problem else max(0.001, min(pause, self._next_expiry - self._clock.monotonic()))
