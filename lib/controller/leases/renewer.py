"""Renews this controller's leases with heartbeats, releases them, and ends those that were not renewed in time.

Two tasks handle any number of leases: one sends the heartbeats, and the other watches the deadlines. An unanswered
heartbeat therefore never delays the end of a lease.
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
from controller.leases.holder_state import Attempt, HeartbeatCounter, HeldLease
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

    `is_current` returns whether the leases were read in the cluster's current epoch. If they were not, heartbeats renew
    nothing. `note` is called with each row that the renewer has freed.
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
        self.held: dict[Key, HeldLease] = {}
        self.counters: Counter[str] = Counter()
        self.losses = Counter(dict.fromkeys(LOSSES, 0))
        # The shortest time that a lease had left when it was renewed. It shows how close a lease came to being lost.
        self.min_seconds_left: float | None = None
        self._store = store
        self._incarnation = incarnation
        self._is_current = is_current
        self._on_freed = note
        self._timing = timing
        self._clock = clock
        # The Responsibility of each lease that has ended here. It is kept for as long as a worker uses it.
        self._former: dict[Key, Responsibility] = {}
        self._heartbeats = HeartbeatCounter()
        # The time at which the latest committed heartbeat was sent, on the holder's clock.
        self._renewed_at = -math.inf
        # `_beat_at` is the time of the next heartbeat. All held leases last at least until `_earliest_end`. Both are
        # times on the holder's clock.
        self._beat_at = self._earliest_end = math.inf
        # The shortest duration of a held lease, in seconds.
        self._shortest_seconds = math.inf
        # The leases that have ended, for any reason, since `_drop_ended_leases` last ran.
        self._ended: list[HeldLease] = []
        self._wake = asyncio.Event()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._send_heartbeats())
            group.create_task(self._watch_deadlines())

    def grant(self, claim: Attempt, responsibility: Responsibility) -> HeldLease:
        """Record that this process now holds the lease of the successful `claim`, and start renewing it."""
        held = self.held[claim.row.key] = HeldLease(claim.row, responsibility, self.claim_count)
        seconds = claim.row.duration_seconds
        previous_renewal = self._renewed_at
        usable_seconds = seconds - self._timing.margin_seconds(seconds)

        # One heartbeat renews hundreds of leases, so it only sets `_renewed_at`, which `ends_at` reads. Heartbeats
        # from before this call do not count: if this process was paused after its claim, another controller may have
        # taken the lease before they committed.
        def ends_at() -> float:
            return usable_seconds + (
                claim.sent if self._renewed_at == previous_renewal else max(claim.sent, self._renewed_at)
            )

        responsibility.hold_until(ends_at, lambda: self._ended.append(held))
        self._earliest_end = min(self._earliest_end, responsibility.deadline)
        self._shortest_seconds = min(self._shortest_seconds, seconds)
        self._beat_at = min(self._beat_at, claim.sent + self._interval)
        self.counters["claims"] += 1
        self._wake.set()
        return held

    @property
    def claim_count(self) -> int:
        """The number of leases that this process has claimed since it started."""
        return self.counters["claims"]

    def detect_lost_leases(self, claim_count: int, changes: Changes) -> None:
        """Treat a held lease as lost if `changes` shows that its row is free, or that it was claimed again.

        `claim_count` is the value of `self.claim_count` when the query for `changes` was sent. Leases claimed later are
        skipped, because `changes` may not show them yet. If the heartbeats were on time, only an operator can cause
        such a loss: by restoring older data, or by changing the rows.
        """
        rows = {row.key: row for row in changes.rows}
        for key in list(self.held) if changes.complete else self.held.keys() & rows.keys():
            held = self.held[key]
            row = rows.get(key)
            if held.number >= claim_count:
                continue
            if row is None or row.free:
                self.lose(held, "its row was freed", "freed")
            elif not row.is_same_claim(held.row):
                self.lose(held, f"controller {row.holder} has taken over", "taken-over")

    def lose(self, held: HeldLease, why: str, kind: str) -> None:
        """End a lease in this process, and count it as lost. Its row stays unchanged. `kind` is one of LOSSES."""
        if held.responsibility.why_over not in ("", LATE):
            kind = "fenced"  # A FencedDatabase has ended the lease already: it found a later holder's token.
        if self.end(held, why):
            self.counters["lost"] += 1
            self.losses[kind] += 1
            log.warning("lease %s, token %s, was lost: %s", held.row.key, held.row.token, held.responsibility.why_over)

    def end_if_expired(self, held: HeldLease) -> bool:
        """Return whether the lease has expired, and if so, end it in this process."""
        if held.responsibility.seconds_left > 0:
            return False
        self.lose(held, LATE, "late")
        return True

    def end(self, held: HeldLease, why: str) -> bool:
        """End the lease in this process. Return False if it had already ended."""
        key = held.row.key
        held.responsibility.end(why)
        if self.held.get(key) is not held:
            return False
        del self.held[key]
        self._former[key] = held.responsibility
        return True

    async def until_unused(self, key: Key) -> None:
        """Wait for all workers from this process's previous hold on the lease to stop."""
        former = self._former.get(key)
        if former is not None:
            await former.until_unused()
            if self._former.get(key) is former:
                del self._former[key]

    def may_free(self, row: Row) -> bool:
        """Return whether this process no longer holds the lease, and either its workers stopped or it has expired."""
        former = self._former.get(row.key)
        return row.key not in self.held and (
            former is None or former.is_unused or self._seconds_until_expiry(row, former) <= 0
        )

    def _seconds_until_expiry(self, row: Row, former: Responsibility) -> float:
        """Return the seconds until another controller could take the lease if this process sent no more heartbeats."""
        return former.deadline + self._timing.margin_seconds(row.duration_seconds) - self._clock.boottime()

    async def release(self, held: HeldLease, why: str, seconds: float) -> None:
        """Release a lease: end it in this process, wait for its workers to stop, and then free its row.

        If a worker does not stop, the row is only freed once the lease has expired. Returns within `seconds`.
        """
        self.end(held, why)
        row = held.row
        deadline = asyncio.get_running_loop().time() + seconds
        expiry_seconds = max(0.0, self._seconds_until_expiry(row, held.responsibility)) + 0.001
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(seconds, expiry_seconds)):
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
            while current is not None and current.is_same_claim(row):
                freed_row = dataclasses.replace(
                    current,
                    holder="",
                    incarnation="",
                    renewals=current.renewals + 1,
                    since=int(self._clock.wall()),
                    late=0,
                )
                try:
                    seconds = min(self._timing.attempt_seconds, retry.left(deadline))
                    current = await self._store.move(current, freed_row, deadline_seconds=seconds)
                    self._on_freed(row.key, current)
                except (*errors.LATER, errors.Indefinite) as error:
                    # If only the response was lost, the row is already free. Retrying is safe: the request changes the
                    # row at most once, and its response contains the row.
                    if isinstance(error, errors.Indefinite):
                        doubt.error = error
                    if retry.left(deadline) <= _RETRY_SECONDS:
                        raise
                    await asyncio.sleep(_RETRY_SECONDS)
        log.info("lease %s, token %s, was released: %s", row.key, row.token, why)

    async def release_all(self, why: str, seconds: float) -> None:
        """Release all of this process's leases together. A lease with running workers is freed when they stop.

        Returns within `seconds`. Raises DbAccessorError if it is not certain that all leases are free.
        """
        deadline = asyncio.get_running_loop().time() + seconds
        for held in list(self.held.values()):
            self.end(held, why)
        while True:
            in_use = {key: former for key, former in self._former.items() if not former.is_unused}
            since = int(self._clock.wall())
            remaining = retry.left(deadline)
            freed_count = await self._store.free_all(self._incarnation, since, in_use, deadline_seconds=remaining)
            self.counters["given-up"] += freed_count
            if freed_count:
                log.info("%s released: %s", "1 lease" if freed_count == 1 else f"{freed_count} leases", why)
            if not in_use:
                return
            async with retry.in_time(deadline, f"a worker under {next(iter(in_use))} has not stopped"):
                await asyncio.gather(*(former.until_unused() for former in in_use.values()))

    async def _send_heartbeats(self) -> None:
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
        number = self._heartbeats.attempt(self._clock.boottime())
        heartbeat = Heartbeat(self._incarnation, number, self.counters["late-renewals"])
        try:
            seconds = min(self._timing.attempt_seconds, self._interval)
            beats = await self._store.beat(self._heartbeats.beats, heartbeat, deadline_seconds=seconds)
        except errors.DbAccessorError as error:
            self.counters["failed-renewals"] += 1
            log.info("cannot renew this controller's %d leases yet: %s", len(self.held), error)
            return False
        sent_at = self._heartbeats.acknowledge(beats)
        if sent_at is None or not self._is_current():
            return False
        self.counters["renewals"] += 1
        self.counters["late-renewals"] += sent_at > self._beat_at + self._interval
        remaining = self._earliest_end - self._clock.boottime()
        if 0 < remaining < math.inf:
            self.min_seconds_left = (
                remaining if self.min_seconds_left is None else min(self.min_seconds_left, remaining)
            )
        # First end any leases that have expired, for example while this process was paused. They must not be renewed,
        # because another controller may have claimed them before the heartbeat committed.
        self._drop_ended_leases()
        self._renewed_at = sent_at
        if self.held:
            self._earliest_end = sent_at + self._shortest_seconds - self._timing.margin_seconds(self._shortest_seconds)
        self._beat_at = sent_at + self._interval
        return True

    @property
    def _interval(self) -> float:
        """The heartbeat interval in seconds, which depends on the shortest duration of any held lease."""
        return self._timing.renew_seconds(self._shortest_seconds)

    def _drop_ended_leases(self) -> None:
        """Treat as lost the leases that have expired, and those that a FencedDatabase has ended."""
        ended_leases = self._ended
        self._ended = []
        is_overdue = self._earliest_end <= self._clock.boottime()
        for held in list(self.held.values()) if is_overdue else ended_leases:
            self.end_if_expired(held)
        if is_overdue or ended_leases:
            self._shortest_seconds = min((held.row.duration_seconds for held in self.held.values()), default=math.inf)
        if is_overdue:
            self._earliest_end = min((h.responsibility.deadline for h in self.held.values()), default=math.inf)

    async def _watch_deadlines(self) -> None:
        while True:
            if self._earliest_end <= self._clock.boottime():
                self._drop_ended_leases()
            self._former = {key: former for key, former in self._former.items() if not former.is_unused}
            remaining = self._earliest_end - self._clock.boottime()
            now = asyncio.get_running_loop().time()
            # Wake up on every tick, because suspending the machine pauses `asyncio.sleep` while leases keep expiring.
            await asyncio.sleep(max(0.001, min(ticks.following(now, _TICK_SECONDS) - now, remaining)))
