"""Describes the state of one job for `hactl jobs` and the metrics, as this controller sees it."""

from __future__ import annotations

from dataclasses import dataclass

from controller.jobs.definition import Definition
from controller.scheduler.listing import JobStatus, State, format_time
from controller.scheduler.records import JobId, Record, Started
from controller.scheduler.run_setup import Obstacle, Setup
from controller.scheduler.store import Package


@dataclass(frozen=True)
class JobFacts:
    """What this controller knows about one job.

    - `holder`: the id of the controller that holds the job's lease, "" for none
    - `setup`: what a run on this controller would get now, or why none can start here
    - `setup_of_own_run`: the setup of the scheduled run that is in progress on this controller, if there is one
    - `idle_since`: since when the job has had no run although it is not paused
    - `problem`: what `health` says about the job
    """

    job: JobId
    model_name: str | None
    package: Package
    record: Record
    holder: str
    setup: Setup | Obstacle
    setup_of_own_run: Setup | None
    idle_since: float | None
    problem: str | None

    @property
    def definition(self) -> Definition:
        return self.package.definitions[self.job.name]


def describe(facts: JobFacts, now: float) -> JobStatus:
    """Return the job's entry in the list of jobs."""
    record = facts.record
    definition = facts.definition
    state, reason = _state_and_reason(facts)
    # The record of a job without a holder may still name a run, but that run was lost with its controller.
    run = record.running if facts.holder else None
    next_run_at = None
    due_since = facts.idle_since
    if definition.is_scheduled:
        next_run_at = record.due_at(definition, now)
        due_since = next_run_at
    overdue_seconds = 0
    if run is None and due_since is not None:
        overdue_seconds = int(max(0.0, now - due_since))
    failure = record.last_failure
    failed_slot = failure.run.slot if failure is not None and record.failures > 0 else None
    return JobStatus(
        name=facts.job.name,
        model=facts.model_name or "",
        package=str(facts.package.wheel),
        schedule=definition.schedule,
        state=state,
        reason=reason or facts.problem or "",
        holder=facts.holder,
        is_failing=facts.problem is not None,
        last_success=format_time(record.last_success),
        last_failure="" if failure is None else format_time(failure.time),
        last_error="" if failure is None else failure.error,
        next_run=format_time(next_run_at),
        overdue_seconds=overdue_seconds,
        database=facts.job.database,
        running_since="" if run is None else format_time(run.time),
        failed_slot=format_time(failed_slot),
    )


def _state_and_reason(facts: JobFacts) -> tuple[State, str]:
    record = facts.record
    definition = facts.definition
    if not record.needs_holder:
        if facts.holder:
            return "stopping", ""
        return "paused", ""
    if not facts.holder and isinstance(facts.setup, Obstacle):
        # `move-job` gives up on the "waiting" state, which it must not do for a temporary obstacle.
        if record.move is not None and facts.setup.is_temporary:
            return "moving", facts.setup.reason
        return "waiting", facts.setup.reason
    if record.move is not None and facts.holder != record.move.to:
        if facts.holder and record.running is not None and definition.is_scheduled:
            return "moving", f"to controller {record.move.to}, once the current run finishes"
        return "moving", record.problem or f"to controller {record.move.to}"
    if not facts.holder:
        return "waiting", "no controller has taken its lease yet"
    if record.running is not None:
        if definition.is_scheduled and _has_outdated_setup(facts, record.running):
            return "running", "its new version or settings take effect on the next run"
        if record.running.has_returned:
            return (
                "running",
                facts.problem or "its function has returned, but its threads or exit handlers are still running",
            )
        return "running", ""
    retry = record.next_retry(definition)
    if retry is not None and record.problem is not None:
        return "scheduled", f"{record.problem}; attempt {retry.attempt} of {definition.retries + 1} is next"
    if definition.is_scheduled:
        return "scheduled", ""
    return "waiting", ""


def _has_outdated_setup(facts: JobFacts, run: Started) -> bool:
    """Return whether the run uses an old setup. Only its controller knows its settings; others compare the package."""
    if facts.setup_of_own_run is not None:
        return facts.setup_of_own_run != facts.setup
    return run.digest != facts.package.digest
