"""`hactl job-runs` and `run-job`: show a job's runs, or request another."""

from __future__ import annotations

import enum
import math
import secrets
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import typer

from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.hactl.verbs import jobs
from controller.hactl.verbs.jobs import JobArgument, ModelOption
from controller.scheduler.listing import MAX_LISTED_RUNS, TROUBLE_VERBS, JobStatus, RunStatus
from controller.unit import control_client
from controller.unit.failure import NO_QUORUM, UNREACHABLE, Failure
from dbaccessor.cli import interrupts

_POLL_SECONDS = 0.5
# A new holder needs a moment to claim its lease, which is not worth a warning.
_QUIET_SECONDS = 3.0


class Outcome(enum.StrEnum):
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    SKIPPED = "skipped"


def job_runs(
    context: typer.Context,
    name: JobArgument,
    model: ModelOption = "",
    outcome: Annotated[Outcome | None, typer.Option(help="Show only runs with this outcome.")] = None,
    limit: Annotated[int, typer.Option(help="The maximum number of rows to show.", min=1, max=MAX_LISTED_RUNS)] = 20,
    with_output: Annotated[bool, typer.Option("--output", help="Also show the end of each run's output.")] = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """Show a job's runs and skipped slots.

    The newest are listed first. Times are in UTC.

    \b
    Examples:
      hactl job-runs census
      hactl job-runs census --outcome failed --limit 1 --output
    """
    runs = _fetch_runs(context.obj, name=name, model=model, outcome=outcome or "", limit=limit)
    lines = (
        _lines(runs, with_output) if runs else [f"no {'matching ' if outcome else ''}runs are recorded for job {name}"]
    )
    output.print_result(format, {"runs": runs}, lines)


def run_job(
    context: typer.Context,
    name: JobArgument,
    model: ModelOption = "",
    slot: Annotated[
        str | None, typer.Option(help="Run the job for this past slot, as shown by `hactl job-runs`.", metavar="TIME")
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Run the slot even if it may already have succeeded.")] = False,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait for the run to finish, and exit with status 1 unless it succeeds.")
    ] = False,
    timeout: Annotated[float, typer.Option(help="The timeout for --wait, in seconds.", min=1.0)] = 7200.0,
    format: FormatOption = Format.TEXT,
) -> None:
    """Run a job now, or repeat one of its slots.

    If a run is in progress, the new run starts after it. A paused job runs once and stays paused. Without --slot, the
    job's `run.slot` is None.

    \b
    Examples:
      hactl run-job census --wait
      hactl run-job census --slot 2026-05-04T03:30:00Z --wait
    """
    state_dir = context.obj
    seconds = None if slot is None else jobs.parse_slot(slot).timestamp()
    if wait and any(job.schedule == "always" for job in jobs.ask(state_dir, "/jobs", name=name, model=model)):
        raise Failure(f"job {name} has no schedule, so its run never finishes: do not wait for it")
    statuses = jobs.ask(
        state_dir, "/jobs/run", id=secrets.token_hex(8), name=name, model=model, slot=seconds, force=force
    )
    if slot is None and (failed_slot := max((job.failed_slot for job in statuses), default="")):
        output.warn(f"this run has no slot; to repeat the failed run, specify the slot {failed_slot}")
    if not wait:
        jobs.print_jobs(statuses, format)
        return
    interrupts.describe(lambda: f"the run was requested and has not been cancelled: see `hactl job-runs {name}`")
    deadline = time.monotonic() + timeout
    runs = [_await_run(state_dir, job, deadline) for job in statuses]
    output.print_result(format, {"runs": runs}, _lines(runs, with_output=True))
    if failed_run := next((run for run in runs if run.outcome != "succeeded" or run.reason), None):
        verb = TROUBLE_VERBS[failed_run.outcome]
        raise Failure(f"job {name} {verb} on controller {failed_run.controller}: {failed_run.reason}")


def _await_run(state_dir: Path, job: JobStatus, deadline: float) -> RunStatus:
    explain_at = min(deadline, time.monotonic() + _QUIET_SECONDS)
    while True:
        try:
            runs = _fetch_runs(state_dir, name=job.name, model=job.model, request=job.request)
            if runs and runs[0].outcome == "requested" and time.monotonic() >= explain_at:
                explain_at = math.inf
                _explain_wait(state_dir, job)
        except Failure as error:
            if error.code not in (NO_QUORUM, UNREACHABLE):
                raise
            state = f"cannot be read ({error})"  # The run may outlive a failover, or a restart of this controller.
        else:
            if not runs:
                raise Failure(f"the run of job {job.name} was cancelled by a pause or a restore; see `hactl jobs`")
            if runs[0].outcome not in ("requested", "running"):
                return runs[0]
            state = "is still in progress" if runs[0].outcome == "running" else "has not started yet"
        if time.monotonic() >= deadline:
            remedy = f"it has not been cancelled, so check `hactl job-runs {job.name}` later"
            raise Failure(f"timed out, and the run of job {job.name} {state}: {remedy}")
        time.sleep(_POLL_SECONDS)


def _explain_wait(state_dir: Path, job: JobStatus) -> None:
    for status in jobs.ask(state_dir, "/jobs", name=job.name, model=job.model):
        if status.state == "waiting":
            output.warn(f"the run of job {job.name} is waiting: {status.reason}")
        elif status.running_since:
            output.warn(f"job {job.name} has had a run in progress since {status.running_since}")


def _fetch_runs(state_dir: Path, **document: Any) -> list[RunStatus]:
    response = control_client.ask(state_dir, "POST", "/jobs/runs", document, control_client.DATABASE_SECONDS)
    return control_client.decoded(response, dict[str, list[RunStatus]])["runs"]


def _lines(runs: list[RunStatus], with_output: bool) -> Iterator[str]:
    head = ("MODEL", "SLOT", "ATTEMPT", "CONTROLLER", "STARTED", "ENDED", "OUTCOME")
    first_column = 0 if any(run.model for run in runs) else 1
    rows = ((r.model, r.slot, str(r.attempt or ""), r.controller, r.started, r.ended, r.outcome) for r in runs)
    heading, *lines = columns(head[first_column:], ([cell or "-" for cell in row[first_column:]] for row in rows))
    yield heading
    for run, line in zip(runs, lines, strict=True):
        yield line
        if run.last_slot not in ("", run.slot):
            yield f"  and all slots up to {run.last_slot}: {run.reason}"
        elif run.reason:
            yield f"  {run.reason}"
        if with_output:
            yield from (f"  | {text}" for text in run.output.splitlines())
