"""What the cluster remembers of a job, and how each event changes it. Pure. Times are seconds since 1970.

A controller of 0.4.0 drops the fields that it does not know whenever it writes a record. So a field that was added
later must be safe to lose: `cursor` and `running` alone keep a slot from starting twice.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.jobs.run import Outcome
from controller.leases.lease import JOB, Key

LOST: Final = "its controller has stopped, or has lost the lease"

_MAX_DELAY_SECONDS: Final = 30.0
_MAX_BACKOFF_SECONDS: Final = 3600.0
_MAX_GAPS: Final = 10
_MAX_EARLY_SLOTS: Final = 300
_MIN_RECOVERY_SECONDS = 10.0
_MAX_RECOVERY_SECONDS: Final = 600.0
# The history keeps a fixed number of events, so a job that fails every second must not push the others out.
_MAX_EVENTS_AN_HOUR: Final = 6
# A cursor further ahead than this comes from a clock that was wrong.
_MAX_SKEW_SECONDS: Final = 3600.0


class JobId(NamedTuple):
    """A job of the cluster, or one model's copy of a job. `model` is a uuid, or "" for the cluster."""

    name: str
    model: str = ""

    @property
    def lease(self) -> Key:
        return Key(JOB, self.model or "cluster", self.name)

    @property
    def database(self) -> str:
        # With hyphens, a name could end in -wal. The end of a uuid has 48 random bits.
        suffix = f"-{self.model[-12:]}" if self.model else ""
        return f"job-{self.name.replace('-', '_')}{suffix}"


class Started(msgspec.Struct, frozen=True):
    """The start of a run."""

    id: str
    controller: str
    digest: str  # Of the package.
    time: float
    slot: float | None = None
    attempt: int = 1
    request: str = ""  # The id of the operator's request, if that has started the run.
    ignores_pause: bool = False
    has_returned: bool = False  # The run has succeeded, but its process has not ended yet.


class Ended(msgspec.Struct, frozen=True):
    """A finished run with its outcome."""

    run: Started
    outcome: Outcome
    time: float
    error: str = ""


class Move(msgspec.Struct, frozen=True):
    """A request to move the job to the controller `to`."""

    id: str
    to: str


class Request(msgspec.Struct, frozen=True):
    """The operator's request for one run. It lapses with its `epoch`, because a backup may bring it back."""

    id: str
    epoch: str
    slot: float | None = None
    attempt: int = 1


class Retry(msgspec.Struct, frozen=True):
    """The next attempt at a slot whose last attempt ended without success at the time `since`."""

    slot: float
    attempt: int
    since: float

    def due_at(self, definition: Definition, now: float) -> float:
        first = definition.retry_delay_seconds
        backoff = min(first * 2.0 ** (self.attempt - 2), max(first, _MAX_BACKOFF_SECONDS))
        was_clock_set_back = now < self.since - backoff
        return now if was_clock_set_back else self.since + backoff


class Record(msgspec.Struct, frozen=True, rename="kebab"):
    """The stored state of one job.

    A slot up to the time `cursor` starts only as a retry, or on request. `failures` counts the consecutive runs that
    left work undone.
    """

    is_paused: bool = False
    move: Move | None = None
    is_requested: bool = False
    request_id: str = ""
    cursor: float = 0.0
    epoch: str = ""
    running: Started | None = None
    last: Ended | None = None
    last_success: float | None = None
    last_failure: Ended | None = None
    failures: int = 0
    told: tuple[int, int] = (0, 0)  # An hour since 1970, and how many events the history has got in it.
    request: Request | None = None
    retry: Retry | None = None
    gaps: tuple[int, ...] = ()  # How many slots were skipped before each of the latest scheduled runs.
    early_slots: tuple[float, ...] = ()  # They have started under a wrong clock, before the cursor was set back.

    def for_new_model(self) -> Record:
        """Return the record that a model begins with. This one has no model, and says if the whole job is paused."""
        return Record(is_paused=self.is_paused)

    def adopt(self, definition: Definition, epoch: str, now: float) -> Record:
        """Return the record for a new holder of the lease. The lease proves that no earlier run goes on."""
        record = self
        if self.running is not None and self.running.has_returned:
            record = self.end(definition, Ended(self.running, "succeeded", now))
        elif self.running is not None:
            record = self.end(definition, Ended(self.running, "interrupted", now, LOST))
            # A job that has not run well yet may be the cause. It must not go from controller to controller unseen.
            if not (definition.is_scheduled or self.is_paused) and (self.last_success or 0.0) < self.running.time:
                record = replace(record, last_failure=record.last, failures=self.failures + 1)
        if epoch == self.epoch:
            return record
        # A restore or a forced reconfiguration may have set the record back. So a new epoch makes up for no slot.
        request = self.request if self.request is not None and self.request.epoch == epoch else None
        return replace(record, epoch=epoch, cursor=max(self.cursor, now), retry=None, request=request)

    def reschedule(self, epoch: str, now: float, *, keeps_work: bool) -> Record:
        """Return the record for a schedule that begins now. With `keeps_work`, a request and a retry stay."""
        record = replace(self, epoch=self.epoch or epoch, cursor=max(self.cursor, now), gaps=())
        return record if keeps_work else record._without_work()

    @property
    def needs_holder(self) -> bool:
        """Whether a controller should hold the job's lease. A paused job needs one only for a requested run."""
        return not self.is_paused or self.request is not None or bool(self.running and self.running.ignores_pause)

    @property
    def may_start(self) -> bool:
        return self.needs_holder and self.move is None and self.running is None

    def due_at(self, definition: Definition, now: float) -> float:
        """Return when the next run of a scheduled job is due. A request comes first, then a retry, then a slot."""
        if self.request is not None or self.is_requested:
            return now
        if self.is_paused:
            return math.inf
        if (retry := self.next_retry(definition)) is not None:
            return retry.due_at(definition, now)
        return schedule.next_slot(definition, self.cursor or now)

    def next_retry(self, definition: Definition) -> Retry | None:
        """Return the retry that waits, unless a new version of the job allows fewer retries."""
        return self.retry if self.retry is not None and self.retry.attempt <= definition.retries + 1 else None

    def start(self, definition: Definition, run: Started) -> Record:
        """Return the record with this run and its slot, or without a run if none is due."""
        if not self.may_start:
            return self
        if self.request is not None or self.is_requested or not definition.is_scheduled:
            request = self.request or Request("", self.epoch)
            run = replace(run, slot=request.slot, attempt=request.attempt)
            run = replace(run, request=request.id, ignores_pause=self.is_paused)
            return replace(self, running=run, cursor=max(self.cursor, run.slot or 0), request=None, is_requested=False)
        if (retry := self.next_retry(definition)) is not None:
            if retry.due_at(definition, run.time) > run.time:
                return self
            return replace(self, running=replace(run, slot=retry.slot, attempt=retry.attempt), retry=None)
        if (slot := schedule.due_slot(definition, self.cursor, run.time)) is None:
            return self
        if slot in self.early_slots:
            return replace(self, cursor=slot)
        gaps = (*self.gaps, _count_between(definition, self.cursor, slot))[-_MAX_GAPS:]
        return replace(self, running=replace(run, slot=slot), cursor=slot, retry=None, gaps=gaps)

    def note_return(self, run_id: str) -> Record:
        """Return the record after the run's function has returned. Even if its controller is lost, it has succeeded."""
        if self.running is None or self.running.id != run_id:
            return self
        return replace(self, running=replace(self.running, has_returned=True))

    def end(self, definition: Definition, ended: Ended, move_to: str | None = None) -> Record:
        """Return the record after its run has ended. After a failure, the next run is on the controller `move_to`."""
        if self.running is None or self.running.id != ended.run.id:
            return self
        record = replace(self, running=None, last=ended, retry=self._retry_after(definition, ended))
        if ended.outcome == "succeeded":
            return record.recover(ended.time)
        if ended.outcome == "interrupted" and (self.is_paused or not definition.is_scheduled):
            return record  # No work is missing that the operator expects.
        should_move = ended.outcome == "failed" and not self.is_paused
        move = Move(ended.run.id, move_to) if should_move and move_to is not None else None
        return replace(record, last_failure=ended, failures=self.failures + 1, move=self.move or move)

    def _retry_after(self, definition: Definition, ended: Ended) -> Retry | None:
        run = ended.run
        is_retried_slot = self.retry is not None and self.retry.slot == run.slot
        if run.slot is None or (run.request and not is_retried_slot):
            return self.retry  # A requested run begins no retries, and ends none of another slot.
        if ended.outcome == "succeeded" or self.is_paused or run.attempt > definition.retries:
            return None
        return Retry(run.slot, run.attempt + 1, ended.time)

    def recover(self, now: float) -> Record:
        return replace(self, failures=0, last_success=now)

    def pause(self) -> Record:
        """Return the paused record. This also stops a run that was requested during an earlier pause."""
        running = self.running and replace(self.running, ignores_pause=False)
        return replace(self._without_work(), is_paused=True, move=None, running=running)

    def _without_work(self) -> Record:
        return replace(self, is_requested=False, request=None, retry=None)

    def resume(self, now: float, early_slots: Iterable[float] = ()) -> Record:
        """Return the record with its pause ended. The slots of the pause are skipped.

        A cursor from a wrong clock is set back. The `early_slots`, which have started under that clock, stay done.
        """
        if not self.is_paused:
            return self
        record = replace(self, is_paused=False, failures=0, gaps=())
        if not self.is_ahead(now):
            return replace(record, cursor=max(self.cursor, now))
        ahead = sorted(slot for slot in {*self.early_slots, *early_slots} if slot > now)
        return replace(record, cursor=now, early_slots=tuple(ahead[:_MAX_EARLY_SLOTS]))

    def is_ahead(self, now: float) -> bool:
        return self.cursor > now + _MAX_SKEW_SECONDS

    def delay_seconds(self, digest: str) -> float:
        """Return how long a job without a schedule waits before it starts again with this package."""
        if self.last is None or self.last != self.last_failure or self.last.run.digest != digest or not self.failures:
            return 0.0
        return min(2.0 ** min(self.failures - 1, 10), _MAX_DELAY_SECONDS)

    @property
    def recovery_seconds(self) -> float:
        """How long a job without a schedule must run to count as a success: well beyond its last failure."""
        failure = self.last_failure if self.failures else None
        lived = 0.0 if failure is None else failure.time - failure.run.time
        return min(max(2 * lived, _MIN_RECOVERY_SECONDS), _MAX_RECOVERY_SECONDS)

    @property
    def problem(self) -> str | None:
        """What has gone wrong since the last success, as the end of a sentence that names the job."""
        if self.is_paused or not self.failures or (ended := self.last_failure) is None:
            return None
        verb = "failed" if ended.outcome == "failed" else "was interrupted"
        times = f" ({self.failures} runs in a row)" if self.failures > 1 else ""
        return f"{verb} on controller {ended.run.controller}{times}: {ended.error}"


def with_event(before: Record, after: Record, now: float) -> tuple[Record, str | None]:
    """Return `after`, and what the history should say about the change, as the end of a sentence."""
    hour, count = after.told if after.told[0] == int(now // 3600) else (int(now // 3600), 0)
    is_news = after.failures != before.failures and after.failures & (after.failures - 1) == 0  # 0, 1, 2, 4, 8, …
    has_new_error = after.failures > before.failures and _error(after) != _error(before)
    if count >= _MAX_EVENTS_AN_HOUR or not (is_news or has_new_error) or after.is_paused:
        return after, None
    return replace(after, told=(hour, count + 1)), after.problem or "works again"


def _count_between(definition: Definition, after: float, before: float) -> int:
    """Return the number of slots between two times. The count stops early, because an outage may span millions."""
    count = 0
    while count < _MAX_GAPS and (after := schedule.next_slot(definition, after)) < before:
        count += 1
    return count


def _error(record: Record) -> str:
    return "" if record.last_failure is None else record.last_failure.error
