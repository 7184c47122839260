"""The record that stores a job's state in the cluster, and the pure functions by which each event changes it.

Each method of `Record` returns a new record, which the caller writes in the same transaction that read the old one.
Times are Unix timestamps. A slot is a time for which the job is scheduled.

Records are stored as JSON, so the names of the fields must not change. An older controller drops the fields that it
does not know whenever it writes a record. So a new field must be safe to lose: `cursor` and `running` alone keep a slot
from starting twice.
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
from controller.scheduler.listing import TROUBLE_VERBS

# The error recorded for a run that the next lease holder finds unfinished.
# Other versions match this text, so never reword it.
LOST: Final = "its controller has stopped, or has lost the lease"

_HOUR_SECONDS: Final = 3600
_MAX_RESTART_DELAY_SECONDS: Final = 30.0
_MAX_RETRY_DELAY_SECONDS: Final = 3600.0
_MAX_GAPS: Final = 10
_MAX_COUNTED_SLOTS: Final = 10
_MAX_EARLY_SLOTS: Final = 300
_MIN_RECOVERY_SECONDS = 10.0
_MAX_RECOVERY_SECONDS: Final = 600.0
# The cluster's history keeps a fixed number of events. A job that fails every second must not push the others out.
_MAX_EVENTS_PER_HOUR: Final = 6
# If the cursor is further in the future than this, a controller's clock must have been wrong.
_MAX_SKEW_SECONDS: Final = 3600.0


class JobId(NamedTuple):
    """Identifies a job. `model` is a model's uuid, or "" for a job that runs once for the cluster.

    A job with `per_model` counts as a separate job for each model, with its own lease, record and database.
    """

    name: str
    model: str = ""

    @property
    def lease(self) -> Key:
        return Key(JOB, self.model or "cluster", self.name)

    @property
    def database(self) -> str:
        # The job's name gets underscores, because SQLite reserves file names that end in -wal or -journal.
        database = f"job-{self.name.replace('-', '_')}"
        if self.model:
            return f"{database}-{self.model[-12:]}"  # These 48 bits of a uuid are random.
        return database


class Started(msgspec.Struct, frozen=True):
    """A run that has started at `time`, on `controller`, with the package that has this `digest`.

    - `slot`: the time for which the run was scheduled. It is None for a job without a schedule, and after a
      `run-job` that names no slot.
    - `request`: the id of the operator's request, if that has started the run
    - `ignores_pause`: True if the run was requested during a pause, which then does not stop it
    - `has_returned`: True if the run has succeeded, but its process has not ended yet
    """

    id: str
    controller: str
    digest: str
    time: float
    slot: float | None = None
    attempt: int = 1
    request: str = ""
    ignores_pause: bool = False
    has_returned: bool = False


class Ended(msgspec.Struct, frozen=True):
    """A run that has ended at `time`, with its outcome.

    A successful run has an `error` if it was *cut off*: its function returned, but its process could not finish. This
    is not a separate outcome, because older controllers could not parse one. They do show the error.
    """

    run: Started
    outcome: Outcome
    time: float
    error: str = ""


def describe_cut_off(cause: str) -> str:
    """Return the error of a run that was cut off."""
    return f"its function returned, but its remaining work was cut off: {cause}"


class Move(msgspec.Struct, frozen=True):
    """A request to move the job to the controller `to`. It comes from the operator, or follows a failed run."""

    id: str
    to: str


class RunRequest(msgspec.Struct, frozen=True):
    """The operator's request for one run. If it names a `slot`, the run is the next `attempt` at that slot.

    It is valid only in its `epoch`. Otherwise, restoring a backup could revive a request that was carried out long ago.
    """

    id: str
    epoch: str
    slot: float | None = None
    attempt: int = 1


class Retry(msgspec.Struct, frozen=True):
    """The next attempt at a slot. The previous attempt ended unsuccessfully at time `since`."""

    slot: float
    attempt: int
    since: float

    def due_at(self, definition: Definition, now: float) -> float:
        """Return when this attempt may start. The delay doubles with each retry."""
        first_delay = definition.retry_delay_seconds
        earlier_retries = self.attempt - 2
        delay = min(first_delay * 2.0**earlier_retries, max(first_delay, _MAX_RETRY_DELAY_SECONDS))
        was_clock_set_back = now < self.since - delay
        return now if was_clock_set_back else self.since + delay


class Record(msgspec.Struct, frozen=True, rename="kebab"):
    """The stored state of one job.

    The schedule:

    - `cursor`: all slots up to this time have started, or were skipped. They run again only as a retry, or on request.
    - `epoch`: the cluster's epoch in which the cursor was last known to be right
    - `retry`: the retry that waits
    - `gaps`: how many slots were skipped before each of the latest scheduled runs. `health` warns if they are many.
    - `early_slots`: future slots that have already run under a wrong clock, before the cursor was set back

    The operator's commands:

    - `is_paused`, `move` and `request`: the effects of `pause-job`, `move-job` and `run-job`
    - `is_requested`: ends the backoff of a job without a schedule. In a record stored by 0.4.0, it replaces `request`
    - `request_id`: the id of the last `run-job` or `move-job`, by which a repetition of the command is recognized

    The runs:

    - `running`: the run in progress
    - `last` and `last_failure`: the last run that has ended, and the last one that counts as a failure
    - `last_success`: when the job last succeeded
    - `failures`: how many runs have failed in a row. An interrupted or cut-off run can count: see `end` and `adopt`.
    - `events_in_hour`: an hour, counted from 1970, and how many events this job has added to the history in that hour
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
    events_in_hour: tuple[int, int] = msgspec.field(default=(0, 0), name="told")
    request: RunRequest | None = None
    retry: Retry | None = None
    gaps: tuple[int, ...] = ()
    early_slots: tuple[float, ...] = ()

    @property
    def needs_holder(self) -> bool:
        """Whether a controller should hold the job's lease. A paused job needs one only for a requested run."""
        if not self.is_paused or self.request is not None:
            return True
        return self.running is not None and self.running.ignores_pause

    @property
    def may_start(self) -> bool:
        """Whether the holder may start a run, if one is due."""
        return self.needs_holder and self.move is None and self.running is None

    @property
    def problem(self) -> str | None:
        """What has gone wrong since the last success, as the end of a sentence that begins with the job's name."""
        failure = self.last_failure
        if self.is_paused or self.failures == 0 or failure is None:
            return None
        verb = TROUBLE_VERBS[failure.outcome]
        times = f" ({self.failures} runs in a row)" if self.failures > 1 else ""
        return f"{verb} on controller {failure.run.controller}{times}: {failure.error}"

    @property
    def recovery_seconds(self) -> float:
        """How long a job without a schedule must run to count as a success: twice as long as its last failed run."""
        if self.failures == 0 or self.last_failure is None:
            return _MIN_RECOVERY_SECONDS
        failed_after_seconds = self.last_failure.time - self.last_failure.run.time
        return min(max(2 * failed_after_seconds, _MIN_RECOVERY_SECONDS), _MAX_RECOVERY_SECONDS)

    def restart_delay_seconds(self, digest: str) -> float:
        """Return how long a job without a schedule waits before it starts again, with the package of this digest.

        The delay doubles with each failure. It applies only if the last run has failed with the same package.
        """
        if self.failures == 0 or self.last is None or self.last != self.last_failure or self.last.run.digest != digest:
            return 0.0
        doublings = min(self.failures - 1, 10)  # A much higher power would overflow.
        return min(2.0**doublings, _MAX_RESTART_DELAY_SECONDS)

    def due_at(self, definition: Definition, now: float) -> float:
        """Return when the next run of a scheduled job is due. A request comes first, then a retry, then a slot."""
        if self.request is not None or self.is_requested:
            return now
        if self.is_paused:
            return math.inf
        retry = self.next_retry(definition)
        if retry is not None:
            return retry.due_at(definition, now)
        return schedule.next_slot(definition, after=self.effective_cursor(definition) or now)

    def effective_cursor(self, definition: Definition) -> float:
        """Return the cursor under the current time zone rules, so that a slot that they postpone does not run twice."""
        # Without `gaps`, no slot of this schedule has run, and the cursor is the time when it was installed or resumed.
        return schedule.postponed_slot(definition, self.cursor) if self.gaps else self.cursor

    def next_retry(self, definition: Definition) -> Retry | None:
        """Return the pending retry, unless a new version of the job allows fewer retries."""
        if self.retry is None or self.retry.attempt > definition.retries + 1:
            return None
        return self.retry

    def is_far_ahead(self, now: float) -> bool:
        """Return whether the cursor is so far in the future that a wrong clock must have put it there."""
        return self.cursor > now + _MAX_SKEW_SECONDS

    def for_new_model(self) -> Record:
        """Return the first record for a new model.

        A job with `per_model` also has a record whose model is "", as a template. Call this method on that record.
        """
        return Record(is_paused=self.is_paused)

    def adopt(self, definition: Definition, epoch: str, now: float) -> Record:
        """Return the record for a new lease holder. The lease proves that no earlier run is still in progress."""
        record = self._end_lost_run(definition, now)
        if epoch == self.epoch:
            return record
        # A restore or a forced reconfiguration may have brought back an older record. The slots since then may have
        # run already, so a new epoch skips them all.
        if self.request is None or self.request.epoch != epoch:
            record = replace(record, request=None, is_requested=False)
        return replace(record, epoch=epoch, cursor=max(self.cursor, now), retry=None)

    def _end_lost_run(self, definition: Definition, now: float) -> Record:
        run = self.running
        if run is None:
            return self
        if run.has_returned:
            return self.end(definition, Ended(run=run, outcome="succeeded", time=now, error=describe_cut_off(LOST)))
        ended = Ended(run=run, outcome="interrupted", time=now, error=LOST)
        record = self.end(definition, ended)
        # For a job without a schedule, an interruption is not normally a failure. But a run that was lost before it had
        # lasted `recovery_seconds` may itself have brought its controller down. Count it as a failure, so that the job
        # cannot bring down one controller after another without being reported.
        has_recovered = self.last_success is not None and self.last_success >= run.time
        if not definition.is_scheduled and not self.is_paused and not has_recovered:
            return replace(record, last_failure=ended, failures=self.failures + 1)
        return record

    def reschedule(self, epoch: str, now: float, *, keeps_work: bool) -> Record:
        """Return the record for a schedule that starts now. With `keeps_work`, a pending request or retry is kept."""
        record = replace(self, epoch=self.epoch or epoch, cursor=max(self.cursor, now), gaps=())
        return record if keeps_work else record._without_waiting_work()

    def start(self, definition: Definition, run: Started) -> Record:
        """Return the record with `run` in progress, after filling in its slot. If no run is due, none is started."""
        if not self.may_start:
            return self
        if self.request is not None or self.is_requested or not definition.is_scheduled:
            return self._start_immediately(run)
        retry = self.next_retry(definition)
        if retry is None:
            return self._start_slot(definition, run)
        if retry.due_at(definition, run.time) > run.time:
            return self
        return replace(self, running=replace(run, slot=retry.slot, attempt=retry.attempt), retry=None)

    def _start_immediately(self, run: Started) -> Record:
        """Start a requested run, or the run of a job without a schedule."""
        request = self.request or RunRequest(id="", epoch=self.epoch)
        run = replace(run, slot=request.slot, attempt=request.attempt, request=request.id, ignores_pause=self.is_paused)
        cursor = self.cursor if run.slot is None else max(self.cursor, run.slot)
        return replace(self, running=run, cursor=cursor, request=None, is_requested=False)

    def _start_slot(self, definition: Definition, run: Started) -> Record:
        """Start the latest slot that is due. The earlier ones are skipped."""
        cursor = self.effective_cursor(definition)
        slot = schedule.due_slot(definition, after=cursor, now=run.time)
        if slot is None:
            return self
        if slot in self.early_slots:
            return replace(self, cursor=slot)
        skipped = _count_slots_between(definition, after=cursor, before=slot)
        gaps = (*self.gaps, skipped)[-_MAX_GAPS:]
        return replace(self, running=replace(run, slot=slot), cursor=slot, retry=None, gaps=gaps)

    def note_return(self, run_id: str) -> Record:
        """Return the record after the run's function has returned. Even if its controller is lost, it has succeeded."""
        if self.running is None or self.running.id != run_id:
            return self
        return replace(self, running=replace(self.running, has_returned=True))

    def note_success(self, now: float) -> Record:
        return replace(self, failures=0, last_success=now)

    def end(self, definition: Definition, ended: Ended, move_to: str | None = None) -> Record:
        """Return the record after its run has ended.

        After a failed run, the job moves to the controller `move_to`, because this machine may be the cause.
        """
        if self.running is None or self.running.id != ended.run.id:
            return self
        record = replace(self, running=None, last=ended, retry=self._retry_after(definition, ended))
        if ended.outcome == "succeeded":
            if ended.error and not self.is_paused:  # The run is not repeated, but the operator must be told.
                return replace(record, last_success=ended.time, last_failure=ended, failures=self.failures + 1)
            return record.note_success(ended.time)
        if ended.outcome == "interrupted" and (self.is_paused or not definition.is_scheduled):
            return record  # Not a failure: either the operator stopped the run, or the job simply restarts.
        move = self.move
        if move is None and move_to is not None and ended.outcome == "failed" and not self.is_paused:
            move = Move(id=ended.run.id, to=move_to)
        return replace(record, last_failure=ended, failures=self.failures + 1, move=move)

    def _retry_after(self, definition: Definition, ended: Ended) -> Retry | None:
        """Return the retry that is pending after this run."""
        run = ended.run
        is_slot_being_retried = self.retry is not None and self.retry.slot == run.slot
        # A requested run is not retried, and leaves the retry of another slot alone.
        if run.slot is None or (run.request and not is_slot_being_retried):
            return self.retry
        if ended.outcome == "succeeded" or self.is_paused or run.attempt > definition.retries:
            return None
        return Retry(slot=run.slot, attempt=run.attempt + 1, since=ended.time)

    def pause(self) -> Record:
        """Return the paused record. This also stops a run that was requested during an earlier pause."""
        running = None if self.running is None else replace(self.running, ignores_pause=False)
        return replace(self._without_waiting_work(), is_paused=True, move=None, running=running)

    def resume(self, now: float, early_slots: Iterable[float] = ()) -> Record:
        """Return the record with its pause ended. The slots that were due during the pause are skipped.

        This is also how the operator repairs a cursor that a wrong clock has moved far into the future: it is set back.
        `early_slots` are the future slots that have run under that clock. They do not run again.
        """
        if not self.is_paused:
            return self
        record = replace(self, is_paused=False, failures=0, gaps=())
        if not self.is_far_ahead(now):
            return replace(record, cursor=max(self.cursor, now))
        future_slots = sorted(slot for slot in {*self.early_slots, *early_slots} if slot > now)
        return replace(record, cursor=now, early_slots=tuple(future_slots[:_MAX_EARLY_SLOTS]))

    def _without_waiting_work(self) -> Record:
        return replace(self, is_requested=False, request=None, retry=None)


def with_event(before: Record, after: Record, now: float) -> tuple[Record, str | None]:
    """Decide whether the change from `before` to `after` deserves an event in the cluster's history.

    Return `after`, with the event counted, and the event's text, which continues a sentence that begins with the job's
    name. The text is None if there is no event.
    """
    current_hour = int(now // _HOUR_SECONDS)
    counted_hour, event_count = after.events_in_hour
    if counted_hour != current_hour:
        event_count = 0
    if after.is_paused or event_count >= _MAX_EVENTS_PER_HOUR or not _is_noteworthy(before, after):
        return after, None
    return replace(after, events_in_hour=(current_hour, event_count + 1)), after.problem or "is working again"


def _is_noteworthy(before: Record, after: Record) -> bool:
    """Return True for a recovery, for a new error, and for the 1st, 2nd, 4th, 8th … failure in a row."""
    if after.failures == before.failures:
        return False
    is_power_of_two = after.failures.bit_count() == 1
    has_new_error = after.failures > before.failures and _last_error(after) != _last_error(before)
    return after.failures == 0 or is_power_of_two or has_new_error


def _last_error(record: Record) -> str:
    return "" if record.last_failure is None else record.last_failure.error


def _count_slots_between(definition: Definition, after: float, before: float) -> int:
    """Return the number of slots between two times. The count stops early, because an outage may span millions."""
    slot = after
    for count in range(_MAX_COUNTED_SLOTS):
        slot = schedule.next_slot(definition, after=slot)
        if slot >= before:
            return count
    return _MAX_COUNTED_SLOTS
