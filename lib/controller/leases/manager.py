"""A controller's lease manager, which claims, renews and releases leases, and waits for them to become free.

Every controller runs a lease manager, and each one decides independently whether a lease has expired, so a failed
controller cannot block the others. Two rules make this safe:

- Only elapsed time decides when a lease can be taken from its holder. `controller.leases.observed_state` measures this
  time for the controllers that wait, and `controller.leases.renewer` measures it for the holder.
- The database rejects an update to a lease's row if the row has changed since the sender last read it
  (`controller.leases.store`).

Suppose that controller A holds a lease and controller B wants it. The possible races end as follows:

- B claims the lease while A's heartbeat is in flight. The claim fails if that heartbeat commits first.
- A response is lost. The next response shows which attempt committed. Until then, the claim is not granted.
- A resumes after a pause and receives an old response. It checks its clock first, and never extends an expired lease.
- A can send but not receive. Each heartbeat includes the number from the previous response, so only one more commits.
- A sends heartbeats after a takeover. They renew only the rows that still name A.
- A restarts. Leases belong to a process, and the new process cannot prove that the old one is gone, so it waits for
  the old leases to expire.
- A restore or forced reconfiguration loses rows. In the new epoch, B waits for a full lease duration again, and A
  extends its leases only after it has reread their rows.

No worker expires leases, because such a worker would itself need a lease. Reconsider this design if Dqlite ever offers
locks that are released when their connection closes.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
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

_STOP_REASON = "the lease manager is stopping"
_RETRY_SECONDS = 0.05
_BATCH_DELAY_SECONDS = 0.05
# At most this many leases are freed concurrently. The queue in `dbaccessor.client.aio.batch_writer` holds only 4096
# requests, and must have room left for claims.
_MAX_BATCH_SIZE = 1024


async def _skip_preparation() -> None:
    """Do nothing. This is the default for `prepare`, for callers whose tables already exist."""


class Manager:
    """Manages leases for the controller `holder`. `epoch` returns the cluster's current epoch, None if it is unknown.

    `prepare` creates the tables; `run` starts by retrying it until it succeeds. A claim is rejected unless its
    namespace is in `namespaces`. Without this check, a worker with a misspelled namespace would get a different lease
    and run concurrently with the holder of the intended one.
    """

    def __init__(
        self,
        store: LeaseStore,
        holder: str,
        epoch: Callable[[], Epoch | None],
        *,
        timing: Timing | None = None,
        clock: Clock | None = None,
        prepare: Callable[[], Awaitable[object]] = _skip_preparation,
    ) -> None:
        self.timing = timing or timings.for_latency()
        self.holder = holder
        self.incarnation = secrets.token_hex(8)
        # How long this controller waits before claiming a free model or cluster lease, to let others claim it first.
        self.defer_seconds = 0.0
        self._store = store
        self._epoch = epoch
        self._clock = clock or Clock()
        self._prepare = prepare
        self.namespaces = {SINGULAR_CONTROLLER}
        self._renewer = Renewer(
            store, self.incarnation, lambda: self._observer.is_current(), self._record_row, self.timing, self._clock
        )
        self._observer = Observer(store, self.incarnation, epoch, self.timing, self._clock, self._renewer)
        self._takeovers = takeovers.Takeovers()
        # One lock for each lease, so that only one caller at a time claims or revokes it. Unused locks are dropped.
        self._key_locks: WeakValueDictionary[Key, asyncio.Lock] = WeakValueDictionary()
        self._claiming: set[Key] = set()
        # For each lease with an unacknowledged claim, the highest token count used by such a claim.
        self._counts_in_doubt: dict[Key, int] = {}
        self._given_up = asyncio.Event()
        self._aside_until = -math.inf
        self._ended = False

    async def run(self) -> None:
        """Poll all leases and renew this controller's own until cancelled, then release them."""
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
        """Claim a lease for the given duration. The manager then renews it until it is lost or released.

        If this controller already holds the lease, return the existing responsibility and leave its duration unchanged.
        Raises InvalidLease, and

        - Denied if another controller holds the lease. The error names the holder;
        - NotReady or Refused if nothing was done;
        - Indefinite if the claim may have succeeded. Retry the claim; otherwise the manager frees the lease.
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
            async with self._lock_key(key, deadline):
                held = self._renewer.held.get(key)
                if held is not None and not self._renewer.end_if_expired(held):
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
        """Release the lease if this controller holds it. It becomes free once the workers that use it have stopped."""
        self._check_key(key)
        deadline = asyncio.get_running_loop().time() + self.timing.claim_seconds
        async with self._lock_key(key, deadline):
            held = self._renewer.held.get(key)
            if held is not None:
                await self._renewer.release(held, "it was released", self.timing.claim_seconds)

    def give_up(self, responsibility: Responsibility) -> None:
        """End this responsibility now. The lease is freed in the background, once its workers have stopped."""
        held = self._renewer.held.get(responsibility.key)
        if held is not None and held.responsibility is responsibility:
            self._renewer.end(held, "it was released")
            self._renewer.counters["given-up"] += 1
            self._given_up.set()

    async def wait_until_free(self, key: Key) -> None:
        """Return when the lease can be claimed: it is free, or its holder has not renewed it in time.

        Raises InvalidLease, Refused if too many callers are waiting, and NotReady if the manager has stopped.
        """
        self._check_key(key)
        while (responsibility := self.held(key)) is not None:
            await responsibility.lost()
        await self._observer.wait_until_free(key)
        if key.namespace != SINGULAR_CONTROLLER:
            return
        if self.defer_seconds:
            await asyncio.sleep(self.defer_seconds)
        while (remaining := self._aside_until - self._clock.monotonic()) > 0:
            await asyncio.sleep(remaining)
            await self._observer.wait_until_free(key)

    def step_aside(self, seconds: float) -> None:
        """Release all model and cluster leases, and leave them for other controllers to claim for `seconds`."""
        self._aside_until = self._clock.monotonic() + seconds
        for held in list(self._renewer.held.values()):
            if held.row.key.namespace == SINGULAR_CONTROLLER:
                self.give_up(held.responsibility)

    @property
    def is_ready(self) -> bool:
        """Whether the leases have been read at least once."""
        return self._observer.polled_at is not None

    @property
    def holds_any(self) -> bool:
        """Whether this controller holds any model or cluster lease."""
        return any(key.namespace == SINGULAR_CONTROLLER for key in self._renewer.held)

    async def refresh(self) -> None:
        """Read the leases now. Raises NotReady."""
        await self._observer.poll_now(asyncio.get_running_loop().time() + self.timing.claim_seconds)

    def holder_of(self, key: Key) -> str:
        """Return the id of the lease's holder as of the last read, or "" if the lease was free or had expired."""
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
            **(
                {}
                if self._renewer.min_seconds_left is None
                else {"least-seconds-left": round(self._renewer.min_seconds_left, 3)}
            ),
            "leases": [
                self._report_row(row) for row in sorted(self._observer.observed.rows(), key=lambda row: row.key)
            ],
        }

    async def _acquire(self, key: Key, duration_ms: int, deadline: float, doubt: retry.Doubt) -> Responsibility:
        """Write this controller to the lease's row as its holder, retrying until the outcome is known."""
        is_fresh = False
        unchanged_since: float | None = None
        attempts: dict[Token, Attempt] = {}
        while True:
            observed = self._observer.observed
            if not self._observer.is_current() or (not is_fresh and observed.free_at(key) > self._clock.monotonic()):
                await self._observer.poll_now(deadline)
                is_fresh = True
            row = observed.row(key)
            if row is not None and observed.free_at(key) > self._clock.monotonic():
                raise Denied(key, row.holder)
            if row is None or row.incarnation != self.incarnation:
                unchanged_since = observed.unchanged_since(key)
            elif row.token in attempts:
                # This attempt committed, even if its response was lost, so don't send another one. If responses kept
                # getting lost, each new attempt would change the row. That would block the other controllers, which can
                # only take over a lease once its row has stopped changing.
                committed = attempts[row.token]
                doubt.error = None
                attempts.clear()
                self._counts_in_doubt.pop(key, None)
                if (responsibility := await self._start_holding(committed, unchanged_since)) is not None:
                    return responsibility
                continue
            self._check_running()  # Not earlier: `_start_holding` must release a claim that committed during shutdown.
            attempt = self._new_attempt(key, row, duration_ms)
            attempts[attempt.row.token] = attempt
            try:
                seconds = min(self.timing.attempt(duration_ms / 1000), retry.left(deadline))
                current = await self._store.move(row, attempt.row, deadline_seconds=seconds)
            except (*errors.LATER, errors.Indefinite) as error:
                if isinstance(error, errors.Indefinite):
                    doubt.error = error
                else:
                    self._counts_in_doubt[key] -= 1  # This attempt did nothing, so the next one may use its token.
                # Retry on a full queue only if the claim is in doubt. Otherwise thousands of retrying claims would keep
                # the queue full.
                should_back_off = isinstance(error, errors.Overloaded) and doubt.error is None
                if should_back_off or retry.left(deadline) <= _RETRY_SECONDS:
                    raise
                await asyncio.sleep(_RETRY_SECONDS)
                await self._observer.poll_now(deadline)
                is_fresh = True
                continue
            # Once this attempt has a response, a delayed earlier attempt can only fail, because the state that it
            # expects is gone. The next iteration uses the row's token to see which attempt committed, if any.
            del self._counts_in_doubt[key]
            doubt.error = None
            is_fresh = True
            self._record_row(key, current)

    def _new_attempt(self, key: Key, previous_row: Row | None, duration_ms: int) -> Attempt:
        """Return a new claim, with a token that no unacknowledged claim of this lease has used.

        If responses are lost, the token in the lease's row then identifies the claim that committed.
        """
        epoch = self._epoch()
        previous_token = Token(0, 0) if previous_row is None else previous_row.token
        # Record the count before the claim is sent, because the caller may be cancelled before the response arrives.
        count = self._counts_in_doubt[key] = max(previous_token.count, self._counts_in_doubt.get(key, 0)) + 1
        token = Token(max(previous_token.epoch, 0 if epoch is None else epoch.number), count)
        renewals = 1 if previous_row is None else previous_row.renewals + 1
        row = Row(key, self.holder, self.incarnation, token, renewals, duration_ms, int(self._clock.wall()))
        return Attempt(row, self._clock.boottime())

    def _record_row(self, key: Key, row: Row | None) -> None:
        self._observer.observed.record_row(key, row, self._clock.monotonic())

    def _check_running(self) -> None:
        if self._ended:
            raise errors.NotReady("the lease manager has stopped")

    async def _start_holding(self, attempt: Attempt, unchanged_since: float | None) -> Responsibility | None:
        """Start renewing the lease that `attempt` has claimed, and return its responsibility.

        Return None if the lease has already expired, or if this manager has stopped. `unchanged_since` is the time at
        which the former holder's last renewal was seen, or None if the lease was free.
        """
        row = attempt.row
        responsibility = Responsibility(row.key, row.token, row.holder, row.incarnation, self._clock.boottime)
        held = self._renewer.grant(attempt, responsibility)
        log.info("this controller holds lease %s, token %s, for %g s", row.key, row.token, row.duration_seconds)
        if unchanged_since is not None:
            self._takeovers.add(self._clock.monotonic() - unchanged_since)
        if self._ended:
            # `run` released all leases when it stopped, but this one was granted afterwards. Release it too.
            await self._renewer.release(held, _STOP_REASON, self.timing.stop_seconds)
            return None
        return responsibility if responsibility.seconds_left > 0 else None

    @contextlib.asynccontextmanager
    async def _lock_key(self, key: Key, deadline: float) -> AsyncIterator[None]:
        """Keep other callers from claiming or revoking this key during the block. Raises NotReady at the deadline."""
        lock = self._key_locks.setdefault(key, asyncio.Lock())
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
            valid_namespaces = ", ".join(sorted(self.namespaces))
            raise InvalidLease(f"unknown lease namespace {key.namespace!r}; valid namespaces: {valid_namespaces}")

    async def _free_abandoned(self) -> None:
        """Until cancelled, free leases whose rows still name this process although it does not hold them.

        Such a row is left behind when this process releases or loses the lease, or when the response to its claim is
        lost. The lease would never expire on its own, because the process's heartbeats keep renewing it.
        """
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.timing.renew_seconds(self.timing.duration_seconds)):
                    await self._given_up.wait()
            # At shutdown, many `Singular` workers release their leases in quick succession. Wait briefly to batch them.
            await asyncio.sleep(_BATCH_DELAY_SECONDS)
            self._given_up.clear()
            deadline = asyncio.get_running_loop().time() + self.timing.attempt_seconds
            local_rows = [
                row for row in self._observer.observed.local_rows(self._renewer.held) if row.key not in self._claiming
            ]
            freeable_rows = [row for row in local_rows if self._renewer.may_free(row)]
            for batch in itertools.batched(freeable_rows, _MAX_BATCH_SIZE):
                requests = (self._renewer.free(row, "this controller does not hold it", deadline) for row in batch)
                for outcome in await asyncio.gather(*requests, return_exceptions=True):
                    if isinstance(outcome, errors.DbAccessorError):
                        log.debug("cannot yet free a lease that this controller no longer holds: %s", outcome)
                    elif outcome is not None:
                        raise outcome
            if len(freeable_rows) < len(local_rows):
                self._given_up.set()

    async def _stop(self) -> None:
        try:
            await self._renewer.release_all(_STOP_REASON, self.timing.stop_seconds)
        except errors.DbAccessorError as error:
            log.info("cannot free this controller's remaining leases, so they will be left to expire: %s", error)

    def _report_row(self, row: Row) -> dict[str, Any]:
        held = self._renewer.held.get(row.key)
        return {
            "namespace": row.key.namespace,
            "model": row.key.model,
            "name": row.key.name,
            "holder": row.holder,
            "token": str(row.token),
            "since": row.since,
            "duration-seconds": row.duration_seconds,
            "late-renewals": self._observer.observed.late_renewals(row),
            **({} if held is None else {"held-here-seconds": round(held.responsibility.seconds_left, 3)}),
        }
