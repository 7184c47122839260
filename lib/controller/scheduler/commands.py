"""How the operator's commands change which slots of a job run: installing a package, `resume-job` and `run-job`.

Each function works within its caller's transaction, and is idempotent. It may run on any controller.
"""

from __future__ import annotations

import functools

from msgspec.structs import replace

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.scheduler import runs, store
from controller.scheduler.listing import format_time
from controller.scheduler.records import JobId, Record, RunRequest
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction


async def reschedule(
    tx: Transaction, name: str, *, old: Definition | None, new: Definition | None, epoch: str, now: float
) -> None:
    """Restart a job's schedule from now, if an installation or a removal has changed it.

    `old` is None for a job that was not installed before, and `new` is None for a job that is being removed.
    """
    keeps_work = False
    if old is not None and new is not None and old.per_model == new.per_model:
        if old.schedule == new.schedule:
            return
        keeps_work = new.is_scheduled
    change = functools.partial(Record.reschedule, epoch=epoch, now=now, keeps_work=keeps_work)
    stored_records = await store.records_of(tx, name)
    for job in {JobId(name), *stored_records}:
        await runs.change_record(tx, job, old, change)


async def resume(tx: Transaction, job: JobId, definition: Definition, now: float) -> None:
    """End a job's pause."""
    early_slots = await runs.slots_started_after(tx, job, now)
    await runs.change_record(tx, job, definition, lambda record: record.resume(now, early_slots))


async def request_run(
    tx: Transaction, job: JobId, definition: Definition, request: RunRequest, *, now: float, force: bool = False
) -> str:
    """Store a request for one run, which the job's holder then starts. Raises Refused.

    Return the id under which the run will be listed. If a request for the same slot is still pending, its run serves
    both, and its id is returned. `force` allows a slot that has, or may have, already succeeded.
    """
    slot = request.slot
    outcomes: dict[int, str] = {}
    is_outcome_known = False
    if slot is not None:
        outcomes = await runs.outcomes_by_attempt(tx, job, slot)
        is_outcome_known = await runs.knows_outcome(tx, job, slot)
    request = replace(request, attempt=max(outcomes, default=0) + 1)

    def add_request(record: Record) -> Record:
        if record.request_id == request.id:  # An earlier attempt at this command has already stored it.
            return record
        if slot is not None:
            _check_slot(job, definition, slot, now=now, is_recorded=bool(outcomes))
            _check_repeat(job, record, slot, has_succeeded="succeeded" in outcomes.values(), force=force)
            if not is_outcome_known and not force:
                _check_unrecorded(job, record, slot)
        return _with_request(job, definition, record, request)

    _, record = await store.change_record(tx, job, add_request)
    return request.id if record.request is None else record.request.id


def _with_request(job: JobId, definition: Definition, record: Record, request: RunRequest) -> Record:
    if not definition.is_scheduled:
        if record.is_paused:
            raise errors.Refused(
                f"job {job.name} is paused and has no schedule, so a run would never finish: resume it instead"
            )
        if record.running is not None:
            return record
    if record.request is not None and record.request.slot != request.slot:
        raise errors.Refused(f"another run of job {job.name} has already been requested: try again once it has started")
    ends_backoff = not definition.is_scheduled
    return replace(record, request=record.request or request, is_requested=ends_backoff, request_id=request.id)


def _check_slot(job: JobId, definition: Definition, slot: float, *, now: float, is_recorded: bool) -> None:
    """Reject a time at which the job was never due. A slot in the runs table may belong to an earlier schedule."""
    if not definition.is_scheduled:
        raise errors.Refused(f"job {job.name} has no schedule: do not specify a slot")
    if slot > now:
        raise errors.Refused(
            f"{format_time(slot)} is in the future: specify a slot of job {job.name} that is in the past"
        )
    if is_recorded:
        return
    nearest_slot = schedule.next_slot(definition, after=slot - 1)
    if nearest_slot != slot:
        remedy = f"the next one after it is {format_time(nearest_slot)}"
        raise errors.Refused(f"{format_time(slot)} is not a slot of job {job.name} ({definition.schedule}); {remedy}")


def _check_repeat(job: JobId, record: Record, slot: float, *, has_succeeded: bool, force: bool) -> None:
    """Reject a slot that is running or has succeeded. `has_succeeded` comes from the runs table."""
    subject = f"slot {format_time(slot)} of job {job.name}"
    if record.running is not None and record.running.slot == slot:
        raise errors.Refused(f"{subject} is running now: wait for its outcome")
    # The runs that 0.4.0 stored are only in the record.
    last = record.last
    was_last_success = last is not None and last.run.slot == slot and last.outcome == "succeeded"
    if (has_succeeded or was_last_success) and not force:
        alternative = ", or specify the model in which it failed" if job.model else ""
        raise errors.Refused(f"{subject} has already succeeded: add --force to run it again{alternative}")


def _check_unrecorded(job: JobId, record: Record, slot: float) -> None:
    """Reject a slot that may have succeeded even though the runs table has no row for it, because old rows expire."""
    may_have_started = slot <= record.cursor or slot in record.early_slots
    is_last_run = record.last is not None and record.last.run.slot == slot
    if may_have_started and record.last_success is not None and not is_last_run:
        raise errors.Refused(
            f"slot {format_time(slot)} of job {job.name} may already have succeeded, because its outcome is not "
            "recorded: add --force to run it anyway"
        )
