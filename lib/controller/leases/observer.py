"""Reads leases and heartbeats repeatedly, for every worker on this controller that waits for a lease.

One query returns all heartbeats, and the leases that changed since the last answer. The observer sends this query
several times a second while a worker waits, immediately if a claim needs the answer, and every two seconds otherwise.
The answer does not show which rows were deleted. So the observer also reads all rows every ten minutes.

`controller.leases.observed_state` decides from these answers which leases are free.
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

# The pause between two queries while no worker waits for a lease.
_IDLE_SECONDS = 2.0
# The pause between two reads of the whole lease table. Reports may show a deleted lease until the next such read.
ALL_SECONDS: Final = 600.0
# After each query, at most this many waiters are told that their lease is free: thousands of claims would block the
# event loop for most of a second. The choice is random, so that the controllers begin with different leases.
TOLD_AT_ONCE: Final = 512
_ENDED = "the lease manager has stopped"


class Observer:
    """Reads the leases, and lets `renewer` compare each answer with the leases that this controller holds.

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
        # The holders of the awaited leases, when `_notify` last checked every waiter.
        self._holders: set[Holder] = set()
        self._has_more_to_tell = False
        self._asked: set[asyncio.Future[None]] = set()
        self._ended = False
        self._all_due = 0.0
        self._wake = asyncio.Event()

    async def run(self) -> None:
        while True:
            self._wake.clear()
            await self._poll()
            self._notify()
            if self._asked and not self.problem:
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._pause()):
                    await self._wake.wait()

    async def wait_until_free(self, key: Key) -> None:
        """Wait until a read of the lease table shows that the lease may be claimed.

        Raises Refused if too many callers wait, and NotReady if the observer has ended.
        """
        self._check()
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

        Raises NotReady at the deadline, and if the observer has ended.
        """
        self._check()
        answered = asyncio.get_running_loop().create_future()
        self._asked.add(answered)
        self._wake.set()
        try:
            async with asyncio.timeout_at(deadline):
                await answered
        except TimeoutError as error:
            raise errors.NotReady(f"the leases could not be read in time: {self.problem or 'no answer'}") from error
        finally:
            self._asked.discard(answered)

    def end(self) -> None:
        """End the observer. All waiting callers get NotReady."""
        self._ended = True
        for waiter in (*self._asked, *self._waiting):
            if not waiter.done():
                waiter.set_exception(errors.NotReady(_ENDED))

    def _check(self) -> None:
        if self._ended:
            raise errors.NotReady(_ENDED)

    def is_current(self) -> bool:
        """Return whether all leases have been read in the current epoch. Discard what was read in an earlier one."""
        self.observed.set_epoch(self._epoch())
        return self.observed.complete

    @property
    def waiting(self) -> int:
        return len(self._waiting)

    async def _poll(self) -> None:
        asked = list(self._asked)
        epoch = self._epoch()
        claimed = self._renewer.claimed
        self.observed.set_epoch(epoch)
        seconds = max(1.0, self._timing.failover_seconds)
        mark = self.observed.mark if self._clock.monotonic() < self._all_due else 0
        try:
            changes = await self._ask(mark, seconds)
        except errors.DbAccessorError as error:
            self.problem = str(error)
            self.lookups["failed"] += 1
            return
        if self._epoch() != epoch:
            self.lookups["failed"] += 1
            self.problem = "the cluster's epoch changed while the leases were being read"
            return
        self.observed.take(changes, self._clock.monotonic())
        self._renewer.compare(claimed, changes)
        self.polled_at = self._clock.monotonic()
        self.problem = ""
        if changes.rows or changes.complete:
            self._next_expiry = -math.inf
        if changes.complete:
            self._all_due = self.polled_at + ALL_SECONDS
        self.lookups["done"] += 1
        for answered in asked:
            if not answered.done():
                answered.set_result(None)
            self._asked.discard(answered)

    async def _ask(self, mark: int, seconds: float) -> Changes:
        """Return the lease changes after `mark`. If no answer comes within `failover_seconds`, send the query again.

        The first timeout is short because a query to a leader whose machine has vanished is never answered. Waiting
        longer would delay take-overs: this controller counts a lease's duration from when it sees the last renewal.
        """
        try:
            return await self._store.changes(mark, deadline_seconds=self._timing.failover_seconds)
        except errors.NotReady:
            return await self._store.changes(mark, deadline_seconds=seconds)

    def _notify(self) -> None:
        """Wake the callers of `wait_until_free` whose lease was free or expired at the time of the latest read."""
        if self.problem or self.polled_at is None:
            return
        if self._has_more_to_tell:
            self._next_expiry = -math.inf
        if self._next_expiry > -math.inf:
            # No row has changed. Check only the few holders' heartbeats, instead of thousands of waiters.
            renewed_until = min(map(self.observed.renewed_until, self._holders), default=math.inf)
            self._next_expiry = max(self._next_expiry, renewed_until)
        if self.polled_at < self._next_expiry:
            return
        self._next_expiry = math.inf
        self._holders = set()
        free = []
        for waiter, key in self._waiting.items():
            free_at = self.observed.free_at(key)
            if free_at > self.polled_at:
                self._next_expiry = min(self._next_expiry, free_at)
                self._holders.add(self.observed.holder(key))
            elif not waiter.done():
                free.append(waiter)
        self._has_more_to_tell = len(free) > TOLD_AT_ONCE
        for waiter in random.sample(free, TOLD_AT_ONCE) if self._has_more_to_tell else free:
            waiter.set_result(None)

    def _pause(self) -> float:
        """Return the seconds until the next query: the next regular poll, or the expiry of an awaited lease."""
        if not self._waiting and not self._asked:
            return _IDLE_SECONDS
        now = asyncio.get_running_loop().time()
        pause = ticks.following(now, self._timing.poll_seconds) - now
        return pause if self.problem else max(0.001, min(pause, self._next_expiry - self._clock.monotonic()))
