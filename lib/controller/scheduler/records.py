"""What the cluster remembers of a job, and how each event changes it. Pure. Times are seconds since 1970."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.jobs.run import Outcome
from controller.leases.lease import JOB, Key

_MAX_DELAY_SECONDS: Final = 30.0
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


class Record(msgspec.Struct, frozen=True, rename="kebab"):
    """The stored state of one job.

    No slot up to the time `cursor` may start. `failures` counts the consecutive runs that left work undone.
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

    def for_new_model(self) -> Record:
        """Return the record that a model begins with. This one has no model, and says if the whole job is paused."""
        return Record(is_paused=self.is_paused)

    def adopt(self, definition: Definition, epoch: str, now: float) -> Record:
        """Return the record for a new holder of the lease. The lease proves that no earlier run goes on."""
        record = self
        if self.running is not None:
            reason = "its controller has stopped, or has lost the lease"
            record = self.end(definition, Ended(self.running, "interrupted", now, reason))
            # A job that has not run well yet may be the cause. It must not go from controller to controller unseen.
            if not (definition.is_scheduled or self.is_paused) and (self.last_success or 0.0) < self.running.time:
                record = replace(record, last_failure=record.last, failures=self.failures + 1)
        # A restore or a forced reconfiguration may have set the cursor back. So a new epoch makes up for no slot.
        return record if epoch == self.epoch else replace(record, epoch=epoch, cursor=max(self.cursor, now))

    @property
    def may_start(self) -> bool:
        return not self.is_paused and self.move is None and self.running is None

    def start(self, definition: Definition, run: Started) -> Record:
        """Return the record with this run and its slot, or unchanged if no run is due."""
        slot = schedule.due_slot(definition, self.cursor, run.time) if definition.is_scheduled else None
        if not self.may_start or (definition.is_scheduled and slot is None and not self.is_requested):
            return self
        return replace(self, running=replace(run, slot=slot), cursor=slot or self.cursor, is_requested=False)

    def end(self, definition: Definition, ended: Ended, move_to: str | None = None) -> Record:
        """Return the record after its run has ended. After a failure, the next run is on the controller `move_to`."""
        if self.running is None or self.running.id != ended.run.id:
            return self
        record = replace(self, running=None, last=ended)
        if ended.outcome == "succeeded":
            return record.recover(ended.time)
        if ended.outcome == "interrupted" and (self.is_paused or not definition.is_scheduled):
            return record  # No work is missing that the operator expects.
        move = Move(ended.run.id, move_to) if ended.outcome == "failed" and move_to is not None else None
        return replace(record, last_failure=ended, failures=self.failures + 1, move=self.move or move)

    def recover(self, now: float) -> Record:
        return replace(self, failures=0, last_success=now)

    def resume(self, now: float) -> Record:
        """Return the record with its pause ended. The slots of the pause are skipped."""
        if not self.is_paused:
            return self
        cursor = now if self.is_ahead(now) else max(self.cursor, now)
        return replace(self, is_paused=False, cursor=cursor, failures=0)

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


def _error(record: Record) -> str:
    return "" if record.last_failure is None else record.last_failure.error
