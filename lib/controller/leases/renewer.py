"""Renews this controller's leases with heartbeats, gives them up, and ends those not renewed in time.

Two tasks serve any number of leases: one sends the heartbeats, and the other watches the deadlines. So a heartbeat
without an answer never delays the end of a lease.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import math
from collections import Counter
from collections.abc import Callable
from typing import Final

from controller.leases.clock import Clock
from controller.leases.holder_state import Attempt, HeartbeatCounter, Held
from controller.leases.lease import Key
from controller.leases.responsible import LATE, Responsibility
from controller.leases.store import Changes, Heartbeat, LeaseStore, Row
from controller.leases.timing import Timing
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_TICK_SECONDS = 0.25
_RETRY_SECONDS = 0.05
# The ways to lose a lease: it was not renewed in time ("late"), another controller took it ("taken-over"), its row was
# freed ("freed"), or a FencedDatabase found a later holder's token ("fenced").
LOSSES: Final = ("late", "taken-over", "freed", "fenced")


class Renewer:
    """The leases that this process holds. The lease manager calls `run`, which keeps them renewed.

    `is_current` returns whether the leases were read in the cluster's current epoch. If not, heartbeats renew nothing.
    `note` is called with each row that the renewer has freed.
    """

    def __init__(
        self,
        store: LeaseStore,
        incarnation: str,
        is_current: Callable[[], bool],
        note: Callable[[Key, Row | None], None],
        timing: Timing,
        clock: Clock,
    ) -> None:
        self.held: dict[Key, Held] = {}
        self.counters: Counter[str] = Counter()
        self.losses = Counter(dict.fromkeys(LOSSES, 0))
        # The shortest time that a lease had left when it was renewed. It shows how close a lease came to being lost.
        self.least_left: float | None = None
        self._store = store
        self._incarnation = incarnation
        self._is_current = is_current
        self._note = note
        self._timing = timing
        self._clock = clock
        # The Responsibility of each lease that has ended here. It is kept until no worker uses it any more.
        self._former: dict[Key, Responsibility] = {}
        self._heart = HeartbeatCounter()
        # The time at which the latest committed heartbeat was sent, on the holder's clock.
        self._renewed_at = -math.inf
        # `_beat_at` is the time of the next heartbeat. All held leases last at least until `_earliest_end`. Both are
        # times on the holder's clock.
        self._beat_at = self._earliest_end = math.inf
        # The shortest duration of a held lease, in seconds.
        self._shortest = math.inf
        # The leases that have ended, for any reason, since `_lose_over` last ran.
        self._ended: list[Held] = []
        self._wake = asyncio.Event()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._beat_for_ever())
            group.create_task(self._watch_for_ever())

    def grant(self, claim: Attempt, responsibility: Responsibility) -> Held:
        """Record that this process now holds the lease of the successful `claim`, and start renewing it."""
        held = self.held[claim.row.key] = Held(claim.row, responsibility, self.claimed)
        seconds = claim.row.duration_seconds
        before = self._renewed_at
        lasts = seconds - self._timing.margin_seconds(seconds)

        # One heartbeat renews hundreds of leases, so it only sets `_renewed_at`, which `ends_at` reads. Heartbeats
        # from before this call do not count: if this process was paused after its claim, another controller may have
        # taken the lease before they committed.
        def ends_at() -> float:
            return lasts + (claim.sent if self._renewed_at == before else max(claim.sent, self._renewed_at))

        responsibility.hold_until(ends_at, lambda: self._ended.append(held))
        self._earliest_end = min(self._earliest_end, responsibility.deadline)
        self._shortest = min(self._shortest, seconds)
        self._beat_at = min(self._beat_at, claim.sent + self._interval)
        self.counters["claims"] += 1
        self._wake.set()
        return held

    @property
    def claimed(self) -> int:
        """How many leases this process has claimed since its start."""
        return self.counters["claims"]

    def compare(self, claimed: int, changes: Changes) -> None:
        """Treat a held lease as lost if `changes` shows that its row is free, or that it was claimed again.

        `claimed` is the value of `self.claimed` when the query for `changes` was sent. Leases claimed later are
        skipped, because `changes` may not show them yet. If the heartbeats were in time, only an operator can cause
        such a loss: by restoring older data, or by changing the rows.
        """
        rows = {row.key: row for row in changes.rows}
        for key in list(self.held) if changes.complete else self.held.keys() & rows.keys():
            held = self.held[key]
            row = rows.get(key)
            if held.number >= claimed:
                continue
            if row is None or row.free:
                self.lose(held, "its row was freed", "freed")
            elif not row.is_of(held.row):
                self.lose(held, f"controller {row.holder} has taken over", "taken-over")

    def lose(self, held: Held, why: str, kind: str) -> None:
        """End a lease in this process, and count it as lost. Its row stays unchanged. `kind` is one of LOSSES."""
        if held.responsibility.why_over not in ("", LATE):
            kind = "fenced"  # A FencedDatabase has ended the lease already: it found a later holder's token.
        if self.end(held, why):
            self.counters["lost"] += 1
            self.losses[kind] += 1
            log.warning("lease %s, token %s, was lost: %s", held.row.key, held.row.token, held.responsibility.why_over)

    def end_if_over(self, held: Held) -> bool:
        """Return whether the lease's time is over. If so, end the lease in this process."""
        if held.responsibility.seconds_left > 0:
            return False
        self.lose(held, LATE, "late")
        return True

    def end(self, held: Held, why: str) -> bool:
        """End the lease in this process. Return False if it had ended before."""
        key = held.row.key
        held.responsibility.end(why)
        if self.held.get(key) is not held:
            return False
        del self.held[key]
        self._former[key] = held.responsibility
        return True

    async def until_unused(self, key: Key) -> None:
        """Wait for the end of all workers that still run from the last time this process held the lease."""
        former = self._former.get(key)
        if former is not None:
            await former.until_unused()
            if self._former.get(key) is former:
                del self._former[key]

    def may_free(self, row: Row) -> bool:
        """Return True if this process no longer holds the lease, and either its workers ended or it has expired."""
        former = self._former.get(row.key)
        return row.key not in self.held and (former is None or former.is_unused or self._runs_out_in(row, former) <= 0)

    def _runs_out_in(self, row: Row, former: Responsibility) -> float:
        """Return the seconds until another controller could take the lease if this process sent no more heartbeats."""
        return former.deadline + self._timing.margin_seconds(row.duration_seconds) - self._clock.boottime()

    async def leave(self, held: Held, why: str, seconds: float) -> None:
        """Give up a lease in three steps: end it in this process, wait until no worker runs under it, and free its row.

        If a worker does not end, free the row only when the lease's time has run out. Returns within `seconds`.
        """
        self.end(held, why)
        row = held.row
        deadline = asyncio.get_running_loop().time() + seconds
        runs_out = max(0.0, self._runs_out_in(row, held.responsibility)) + 0.001
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(seconds, runs_out)):
                await self.until_unused(row.key)
        if not self.may_free(row):
            log.warning("lease %s cannot be freed yet: a worker under it has not stopped", row.key)
            return
        try:
            await self.free(row, why, deadline)
            self.counters["given-up"] += 1
        except errors.DbAccessorError as error:
            log.warning("lease %s cannot be freed yet: %s", row.key, error)

    async def free(self, row: Row, why: str, deadline: float) -> None:
        """Remove the holder from the row of a lease that has ended in this process. Raises DbAccessorError."""
        current: Row | None = row
        with retry.Doubt() as doubt:
            # Repeat until the row is free, or has another token because the lease was claimed again.
            while current is not None and current.is_of(row):
                freed = dataclasses.replace(
                    current,
                    holder="",
                    incarnation="",
                    renewals=current.renewals + 1,
                    since=int(self._clock.wall()),
                    late=0,
                )
                try:
                    seconds = min(self._timing.attempt_seconds, retry.left(deadline))
                    current = await self._store.move(current, freed, deadline_seconds=seconds)
                    self._note(row.key, current)
                except (*errors.LATER, errors.Indefinite) as error:
                    # If only the answer was lost, the row is free already. Repeating the request is safe: it changes
                    # the row at most once, and its answer shows the row.
                    if isinstance(error, errors.Indefinite):
                        doubt.error = error
                    if retry.left(deadline) <= _RETRY_SECONDS:
                        raise
                    await asyncio.sleep(_RETRY_SECONDS)
        log.info("lease %s, token %s, was released: %s", row.key, row.token, why)

    async def leave_all(self, why: str, seconds: float) -> None:
        """Give up all leases of this process in one step. A lease with running workers becomes free when they end.

        Returns within `seconds`. Raises DbAccessorError if it is not certain that all leases are free.
        """
        deadline = asyncio.get_running_loop().time() + seconds
        for held in list(self.held.values()):
            self.end(held, why)
        while True:
            in_use = {key: former for key, former in self._former.items() if not former.is_unused}
            since = int(self._clock.wall())
            left = retry.left(deadline)
            freed = await self._store.free_all(self._incarnation, since, in_use, deadline_seconds=left)
            self.counters["given-up"] += freed
            if freed:
                log.info("%s released: %s", "1 lease" if freed == 1 else f"{freed} leases", why)
            if not in_use:
                return
            async with retry.in_time(deadline, f"a worker under {next(iter(in_use))} has not stopped"):
                await asyncio.gather(*(former.until_unused() for former in in_use.values()))

    async def _beat_for_ever(self) -> None:
        while True:
            self._wake.clear()
            if not self.held:
                self._beat_at = math.inf
            pause = self._beat_at - self._clock.boottime()
            if pause <= 0:
                pause = 0.0 if await self._beat() else _RETRY_SECONDS
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max(0.001, pause), 60.0)):
                    await self._wake.wait()

    async def _beat(self) -> bool:
        """Send a heartbeat. If this or an earlier one has committed, renew the leases and return True."""
        number = self._heart.attempt(self._clock.boottime())
        new = Heartbeat(self._incarnation, number, self.counters["late-renewals"])
        try:
            seconds = min(self._timing.attempt_seconds, self._interval)
            beats = await self._store.beat(self._heart.beats, new, deadline_seconds=seconds)
        except errors.DbAccessorError as error:
            self.counters["failed-renewals"] += 1
            log.info("cannot renew this controller's %d leases yet: %s", len(self.held), error)
            return False
        sent = self._heart.acknowledge(beats)
        if sent is None or not self._is_current():
            return False
        self.counters["renewals"] += 1
        self.counters["late-renewals"] += sent > self._beat_at + self._interval
        left = self._earliest_end - self._clock.boottime()
        if 0 < left < math.inf:
            self.least_left = left if self.least_left is None else min(self.least_left, left)
        # First end the leases whose time is over, for example after a pause of this process. They must not be renewed:
        # another controller may have claimed them before the heartbeat committed.
        self._lose_over()
        self._renewed_at = sent
        if self.held:
            self._earliest_end = sent + self._shortest - self._timing.margin_seconds(self._shortest)
        self._beat_at = sent + self._interval
        return True

    @property
    def _interval(self) -> float:
        """The seconds between two heartbeats: the lease with the shortest duration decides."""
        return self._timing.renew_seconds(self._shortest)

    def _lose_over(self) -> None:
        """Treat as lost the leases that have expired, and those that a FencedDatabase has ended."""
        ended = self._ended
        self._ended = []
        late = self._earliest_end <= self._clock.boottime()
        for held in list(self.held.values()) if late else ended:
            self.end_if_over(held)
        if late or ended:
            self._shortest = min((held.row.duration_seconds for held in self.held.values()), default=math.inf)
        if late:
            self._earliest_end = min((h.responsibility.deadline for h in self.held.values()), default=math.inf)

    async def _watch_for_ever(self) -> None:
        while True:
            if self._earliest_end <= self._clock.boottime():
                self._lose_over()
            self._former = {key: former for key, former in self._former.items() if not former.is_unused}
            left = self._earliest_end - self._clock.boottime()
            now = asyncio.get_running_loop().time()
            # Wake up every tick: a suspend of the machine pauses `asyncio.sleep`, but leases still expire meanwhile.
            await asyncio.sleep(max(0.001, min(ticks.following(now, _TICK_SECONDS) - now, left)))
