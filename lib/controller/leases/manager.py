"""The lease manager of a controller. It claims, renews and gives up leases, and waits for free leases.

Every controller runs a lease manager, and each manager decides by itself whether a lease has expired. So a failed
controller cannot block the others. Two rules make this safe:

- Only elapsed time decides when a lease can be taken from its holder. `controller.leases.observed_state` measures this
  time for the controllers that wait, and `controller.leases.renewer` measures it for the holder.
- The database rejects a change of a lease's row if the row has changed since the sender last read it
  (`controller.leases.store`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any
from weakref import WeakValueDictionary

from controller.leases import takeovers
from controller.leases import timing as timings
from controller.leases.clock import Clock
from controller.leases.holder_state import Attempt
from controller.leases.lease import SINGULAR_CONTROLLER, Denied, InvalidLease, Key, Token, check_names
from controller.leases.observer import Observer
from controller.leases.renewer import Renewer
from controller.leases.responsible import Responsibility
from controller.leases.store import LeaseStore, Row
from controller.leases.timing import Timing
from controller.transactor import until_done
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.epoch import Epoch

log = logging.getLogger(__name__)

_ENDS = "the lease manager is stopping"
_RETRY_SECONDS = 0.05
_TOGETHER_SECONDS = 0.05
# At most this many leases are freed at the same time. The queue in `dbaccessor.client.aio.batch_writer` holds only 4096
# requests, and must have room left for claims.
_MAX_TOGETHER = 1024


async def _nothing() -> None:
    """Do nothing. This is the default of `prepare`, for callers whose tables exist already."""


class Manager:
    """Manages leases for the controller `holder`. `epoch` returns the cluster's current epoch, None if it is unknown.

    `prepare` creates the tables; `run` first calls it until it succeeds. A claim is refused if its namespace is not in
    `namespaces`. Without this check, a worker with a misspelled namespace would get a different lease, and run at the
    same time as the holder of the right one.
    """

    def __init__(
        self,
        store: LeaseStore,
        holder: str,
        epoch: Callable[[], Epoch | None],
        *,
        timing: Timing | None = None,
        clock: Clock | None = None,
        prepare: Callable[[], Awaitable[object]] = _nothing,
    ) -> None:
        self.timing = timing or timings.for_latency()
        self.holder = holder
        self.incarnation = secrets.token_hex(8)
        # How long this controller lets others claim a free lease of a model or of the cluster first.
        self.defer_seconds = 0.0
        self._store = store
        self._epoch = epoch
        self._clock = clock or Clock()
        self._prepare = prepare
        self.namespaces = {SINGULAR_CONTROLLER}
        self._renewer = Renewer(
            store, self.incarnation, lambda: self._observer.is_current(), self._note, self.timing, self._clock
        )
        self._observer = Observer(store, self.incarnation, epoch, self.timing, self._clock, self._renewer)
        self._takeovers = takeovers.Takeovers()
        # One lock for each lease, so that only one caller at a time claims or revokes it. Unused locks are dropped.
        self._turns: WeakValueDictionary[Key, asyncio.Lock] = WeakValueDictionary()
        self._claiming: set[Key] = set()
        # For each lease with an unanswered claim: the highest token count that such a claim contains.
        self._doubtful: dict[Key, int] = {}
        self._given_up = asyncio.Event()
        self._aside_until = -math.inf
        self._ended = False

    async def run(self) -> None:
        """Poll all leases and renew those that this controller holds, until cancelled. Then give up the held ones."""
        try:
            await until_done(self._prepare)
            async with asyncio.TaskGroup() as group:
                group.create_task(self._observer.run())
                group.create_task(self._renewer.run())
                group.create_task(self._free_abandoned())
        finally:
            self._ended = True
            self._observer.end()
            await self._stop()

    def held(self, key: Key) -> Responsibility | None:
        """Return the responsibility if this controller holds the lease now, else None. Does not wait."""
        held = self._renewer.held.get(key)
        return None if held is None or held.responsibility.seconds_left <= 0 else held.responsibility

    async def claim(self, key: Key, duration_seconds: float) -> Responsibility:
        """Claim a lease for this duration. The manager then renews it until it is lost or given up.

        If this controller holds the lease already, return the present responsibility, and do not change the duration.
        Raises InvalidLease, and

        - Denied if another controller holds the lease; the error names it;
        - NotReady or Refused if nothing was done;
        - Indefinite if the lease may have been claimed. Claim it again. If you do not, this manager frees the lease.
        """
        self._check_key(key)
        shortest = self.timing.shortest_seconds
        longest = self.timing.longest_seconds
        if not shortest <= duration_seconds <= longest:
            raise InvalidLease(
                f"{key} for {duration_seconds:g} s: the lease duration must be {shortest:g} to {longest:g} s"
            )
        self._check_running()
        deadline = asyncio.get_running_loop().time() + self.timing.claim_seconds
        duration_ms = math.ceil(duration_seconds * 1000)
        try:
            async with self._turn(key, deadline):
                held = self._renewer.held.get(key)
                if held is not None and not self._renewer.end_if_over(held):
                    self._renewer.counters["extensions"] += 1
                    return held.responsibility
                async with retry.in_time(deadline, f"a worker that ran under {key} has not stopped yet"):
                    await self._renewer.until_unused(key)
                self._claiming.add(key)
                try:
                    with retry.Doubt() as doubt:
                        return await self._acquire(key, duration_ms, deadline, doubt)
                finally:
                    self._claiming.discard(key)
        except Denied:
            self._renewer.counters["denied"] += 1
            raise

    async def revoke(self, key: Key) -> None:
        """Give up the lease if this controller holds it. It becomes free when the workers that use it have ended."""
        self._check_key(key)
        deadline = asyncio.get_running_loop().time() + self.timing.claim_seconds
        async with self._turn(key, deadline):
            held = self._renewer.held.get(key)
            if held is not None:
                await self._renewer.leave(held, "it was released", self.timing.claim_seconds)

    def give_up(self, responsibility: Responsibility) -> None:
        """End this responsibility now. The lease is freed in the background, once its workers have ended."""
        held = self._renewer.held.get(responsibility.key)
        if held is not None and held.responsibility is responsibility:
            self._renewer.end(held, "it was released")
            self._renewer.counters["given-up"] += 1
            self._given_up.set()

    async def wait_until_free(self, key: Key) -> None:
        """Return when the lease can be claimed: it is free, or its holder has not renewed it in time.

        Raises InvalidLease; Refused if too many callers wait; NotReady if the manager has ended.
        """
        self._check_key(key)
        while (mine := self.held(key)) is not None:
            await mine.lost()
        await self._observer.wait_until_free(key)
        if key.namespace != SINGULAR_CONTROLLER:
            return
        if self.defer_seconds:
            await asyncio.sleep(self.defer_seconds)
        while (left := self._aside_until - self._clock.monotonic()) > 0:
            await asyncio.sleep(left)
            await self._observer.wait_until_free(key)

    def step_aside(self, seconds: float) -> None:
        """Give up the leases of the models and of the cluster, and let others claim them first, for this long."""
        self._aside_until = self._clock.monotonic() + seconds
        for held in list(self._renewer.held.values()):
            if held.row.key.namespace == SINGULAR_CONTROLLER:
                self.give_up(held.responsibility)

    @property
    def is_ready(self) -> bool:
        """Whether the leases have been read once."""
        return self._observer.polled_at is not None

    @property
    def holds_any(self) -> bool:
        """Whether this controller holds the lease of a model or of the cluster."""
        return any(key.namespace == SINGULAR_CONTROLLER for key in self._renewer.held)

    async def refresh(self) -> None:
        """Read the leases now. Raises NotReady."""
        await self._observer.poll_now(asyncio.get_running_loop().time() + self.timing.claim_seconds)

    def holder_of(self, key: Key) -> str:
        """Return the controller that held this lease at the last read, "" if it was free or had expired."""
        if self.held(key) is not None:
            return self.holder
        row = self._observer.observed.row(key)
        polled_at = self._observer.polled_at or 0.0
        if row is None or row.incarnation == self.incarnation:  # Workers here may still be stopping.
            return "" if row is None else row.holder
        return row.holder if self._observer.observed.free_at(key) > polled_at else ""

    def is_vacant(self, key: Key) -> bool:
        """Return whether the last successful read showed that no controller holds this lease."""
        polled_at = self._observer.polled_at
        observed = self._observer.observed
        is_known = observed.complete and not self._observer.problem
        return is_known and polled_at is not None and self.held(key) is None and observed.free_at(key) <= polled_at

    def report(self) -> dict[str, Any]:
        """Return all leases as this controller last read them, which of them it holds, and the counters."""
        polled_at = self._observer.polled_at
        return {
            "holder": self.holder,
            "incarnation": self.incarnation,
            "promised-seconds": self.timing.duration_seconds,
            "seen-seconds-ago": None if polled_at is None else round(self._clock.monotonic() - polled_at, 3),
            **({"problem": self._observer.problem} if self._observer.problem else {}),
            "waiting": self._observer.waiting,
            "held": len(self._renewer.held),
            "counters": dict(self._renewer.counters),
            "losses": dict(self._renewer.losses),
            "lookups": dict(self._observer.lookups),
            "take-overs": self._takeovers.report(),
            **({} if self._renewer.least_left is None else {"least-seconds-left": round(self._renewer.least_left, 3)}),
            "leases": [self._report_of(row) for row in sorted(self._observer.observed.rows(), key=lambda row: row.key)],
        }

    async def _acquire(self, key: Key, duration_ms: int, deadline: float, doubt: retry.Doubt) -> Responsibility:
        """Write this controller into the lease's row as the holder. Try again until the outcome is certain."""
        fresh = False
        unchanged_since: float | None = None
        attempts: dict[Token, Attempt] = {}
        while True:
            observed = self._observer.observed
            if not self._observer.is_current() or (not fresh and observed.free_at(key) > self._clock.monotonic()):
                await self._observer.poll_now(deadline)
                fresh = True
            row = observed.row(key)
            if row is not None and observed.free_at(key) > self._clock.monotonic():
                raise Denied(key, row.holder)
            if row is None or row.incarnation != self.incarnation:
                unchanged_since = observed.unchanged_since(key)
            elif row.token in attempts:
                # The attempt with this token has committed, even if its answer was lost, so do not send another one.
                # If answers kept getting lost, new attempts would keep changing the row. That would block the other
                # controllers, which can take over a lease only after its row has stayed unchanged.
                done = attempts[row.token]
                doubt.error = None
                attempts.clear()
                self._doubtful.pop(key, None)
                if (mine := await self._granted(done, unchanged_since)) is not None:
                    return mine
                continue
            self._check_running()  # Not earlier: `_granted` must give up a claim that has committed after the end.
            attempt = self._attempt(key, row, duration_ms)
            attempts[attempt.row.token] = attempt
            try:
                seconds = min(self.timing.attempt(duration_ms / 1000), retry.left(deadline))
                current = await self._store.move(row, attempt.row, deadline_seconds=seconds)
            except (*errors.LATER, errors.Indefinite) as error:
                if isinstance(error, errors.Indefinite):
                    doubt.error = error
                else:
                    self._doubtful[key] -= 1  # This attempt did nothing, so the next one may use its token.
                # Only a claim in doubt waits for a full queue. Thousands of others would keep the queue full.
                gives_way = isinstance(error, errors.Overloaded) and doubt.error is None
                if gives_way or retry.left(deadline) <= _RETRY_SECONDS:
                    raise
                await asyncio.sleep(_RETRY_SECONDS)
                await self._observer.poll_now(deadline)
                fresh = True
                continue
            # Now that this attempt was answered, a delayed earlier attempt can only fail: the state that it expects is
            # gone. The next pass of the loop sees from the row's token which attempt has committed, if any.
            del self._doubtful[key]
            doubt.error = None
            fresh = True
            self._note(key, current)

    def _attempt(self, key: Key, seen: Row | None, duration_ms: int) -> Attempt:
        """Return a new claim, with a token that no unanswered claim of this lease has used.

        If answers are lost, the token in the lease's row then shows which claim has committed.
        """
        epoch = self._epoch()
        before = Token(0, 0) if seen is None else seen.token
        # Record the count before the claim is sent, because the caller may be cancelled before the answer comes.
        count = self._doubtful[key] = max(before.count, self._doubtful.get(key, 0)) + 1
        token = Token(max(before.epoch, 0 if epoch is None else epoch.number), count)
        renewals = 1 if seen is None else seen.renewals + 1
        row = Row(key, self.holder, self.incarnation, token, renewals, duration_ms, int(self._clock.wall()))
        return Attempt(row, self._clock.boottime())

    def _note(self, key: Key, row: Row | None) -> None:
        self._observer.observed.note(key, row, self._clock.monotonic())

    def _check_running(self) -> None:
        if self._ended:
            raise errors.NotReady("the lease manager has stopped")

    async def _granted(self, attempt: Attempt, unchanged_since: float | None) -> Responsibility | None:
        """Start renewing the lease that `attempt` has claimed, and return its responsibility.

        Return None if the lease has already expired, or if this manager has ended. `unchanged_since` is the time at
        which the former holder's last renewal was seen, or None if the lease was free.
        """
        row = attempt.row
        responsibility = Responsibility(row.key, row.token, row.holder, row.incarnation, self._clock.boottime)
        held = self._renewer.grant(attempt, responsibility)
        log.info("this controller holds lease %s, token %s, for %g s", row.key, row.token, row.duration_seconds)
        if unchanged_since is not None:
            self._takeovers.add(self._clock.monotonic() - unchanged_since)
        if self._ended:
            # `run` gave up all leases when it ended, but this one was granted later. Give it up too.
            await self._renewer.leave(held, _ENDS, self.timing.stop_seconds)
            return None
        return responsibility if responsibility.seconds_left > 0 else None

    @contextlib.asynccontextmanager
    async def _turn(self, key: Key, deadline: float) -> AsyncIterator[None]:
        """Let no other caller claim or revoke this key during the block. Raises NotReady at the deadline."""
        lock = self._turns.setdefault(key, asyncio.Lock())
        async with retry.in_time(deadline, f"another claim for {key} did not finish in time"):
            await lock.acquire()
        try:
            yield
        finally:
            lock.release()

    def _check_key(self, key: Key) -> None:
        """Raise InvalidLease if the key is not valid."""
        check_names(key, self.holder)
        if key.namespace not in self.namespaces:
            known = ", ".join(sorted(self.namespaces))
            raise InvalidLease(f"unknown lease namespace {key.namespace!r}; valid namespaces: {known}")

    async def _free_abandoned(self) -> None:
        """Until cancelled, free leases whose rows name this process although this process does not hold them.

        Such a row remains if this process has given up or lost the lease, or if the answer to its claim was lost. The
        lease would never run out by itself, because the heartbeats of this process renew it.
        """
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.timing.renew_seconds(self.timing.duration_seconds)):
                    await self._given_up.wait()
            # At shutdown, many `Singular` workers give up their leases in a row. Pause, to free them in one batch.
            await asyncio.sleep(_TOGETHER_SECONDS)
            self._given_up.clear()
            deadline = asyncio.get_running_loop().time() + self.timing.attempt_seconds
            local_rows = [
                row for row in self._observer.observed.local_rows(self._renewer.held) if row.key not in self._claiming
            ]
            free = [row for row in local_rows if self._renewer.may_free(row)]
            for start in range(0, len(free), _MAX_TOGETHER):
                part = free[start : start + _MAX_TOGETHER]
                freeing = (self._renewer.free(row, "this controller does not hold it", deadline) for row in part)
                for outcome in await asyncio.gather(*freeing, return_exceptions=True):
                    if isinstance(outcome, errors.DbAccessorError):
                        log.debug("cannot yet free a lease that this controller no longer holds: %s", outcome)
                    elif outcome is not None:
                        raise outcome
            if len(free) < len(local_rows):
                self._given_up.set()

    async def _stop(self) -> None:
        try:
            await self._renewer.leave_all(_ENDS, self.timing.stop_seconds)
        except errors.DbAccessorError as error:
            log.info("cannot free this controller's remaining leases, so they will be left to expire: %s", error)

    def _report_of(self, row: Row) -> dict[str, Any]:
        held = self._renewer.held.get(row.key)
        return {
            "namespace": row.key.namespace,
            "model": row.key.model,
            "name": row.key.name,
            "holder": row.holder,
            "token": str(row.token),
            "since": row.since,
            "duration-seconds": row.duration_seconds,
            "late-renewals": self._observer.observed.late(row),
            **({} if held is None else {"held-here-seconds": round(held.responsibility.seconds_left, 3)}),
        }
