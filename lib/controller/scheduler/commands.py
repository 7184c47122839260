"""The operator's commands that decide which slots run: an install, `resume-job` and `run-job`.

Each is idempotent, and runs in the caller's transaction on any controller.
"""

from __future__ import annotations

import functools

from msgspec.structs import replace

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.scheduler import runs, store
from controller.scheduler.listing import stamp
from controller.scheduler.records import JobId, Record, Request
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction


async def reschedule(
    tx: Transaction, name: str, old: Definition | None, new: Definition | None, epoch: str, now: float
) -> None:
    """Let a job's schedule begin now, if it has changed. None stands for a job that is not installed."""
    keeps_work = False
    if old is not None and new is not None and old.per_model == new.per_model:
        if old.schedule == new.schedule:
            return
        keeps_work = new.is_scheduled
    change = functools.partial(Record.reschedule, epoch=epoch, now=now, keeps_work=keeps_work)
    for job in {JobId(name), *await store.records_of(tx, name)}:
        await runs.change_record(tx, job, old, change)


async def resume(tx: Transaction, job: JobId, definition: Definition, now: float) -> None:
    early_slots = await runs.started_after(tx, job, now)
    await runs.change_record(tx, job, definition, lambda record: record.resume(now, early_slots))


async def request_run(
    tx: Transaction, job: JobId, definition: Definition, request: Request, now: float, *, force: bool = False
) -> str:
    """Ask the job's holder for a run. Raises Refused.

    Returns the id of the request that the run will have: an equal request that still waits serves for both.
    """
    attempts = {} if request.slot is None else await runs.attempts(tx, job, request.slot)
    is_known = request.slot is not None and await runs.knows_outcome(tx, job, request.slot)
    request = replace(request, attempt=max(attempts, default=0) + 1)

    def ask(record: Record) -> Record:
        if record.request_id == request.id:
            return record
        if request.slot is not None:
            _check_slot(job, definition, request.slot, now, is_recorded=bool(attempts))
            _check_repeat(job, record, request.slot, has_succeeded="succeeded" in attempts.values(), force=force)
            if not (is_known or force):
                _check_unrecorded(job, record, request.slot)
        if not definition.is_scheduled and record.is_paused:
            raise errors.Refused(f"job {job.name} is paused, and has no schedule, so a run would not end: resume it")
        if not definition.is_scheduled and record.running is not None:
            return record
        if (waiting := record.request) is not None and waiting.slot != request.slot:
            raise errors.Refused(f"another run of job {job.name} is already requested: try again when it has started")
        # A holder of 0.4.0 knows only `is_requested`, and would start the run without its slot.
        is_plain = request.slot is None and not record.is_paused
        return replace(record, request=waiting or request, is_requested=is_plain, request_id=request.id)

    _, record = await store.change_record(tx, job, ask)
    return (record.request or request).id


def _check_slot(job: JobId, definition: Definition, slot: float, now: float, *, is_recorded: bool) -> None:
    """Refuse a time that was never due. A slot that `is_recorded` may be one of an earlier schedule."""
    if not definition.is_scheduled:
        raise errors.Refused(f"job {job.name} has no schedule: name no slot")
    if slot > now:
        raise errors.Refused(f"{stamp(slot)} is in the future: name a slot of job {job.name} that was due already")
    if not is_recorded and (following := schedule.next_slot(definition, slot - 1)) != slot:
        remedy = f"the next one after it is {stamp(following)}"
        raise errors.Refused(f"{stamp(slot)} is not a slot of job {job.name} ({definition.schedule}); {remedy}")


def _check_repeat(job: JobId, record: Record, slot: float, *, has_succeeded: bool, force: bool) -> None:
    named = f"the slot {stamp(slot)} of job {job.name}"
    if record.running is not None and record.running.slot == slot:
        raise errors.Refused(f"{named} is running now: wait for its outcome")
    last = record.last  # The table lacks a run on a controller of 0.4.0.
    if not force and (has_succeeded or (last is not None and (last.run.slot, last.outcome) == (slot, "succeeded"))):
        where = ", or name the model in which it has failed" if job.model else ""
        raise errors.Refused(f"{named} has already succeeded: add --force to run it again{where}")


def _check_unrecorded(job: JobId, record: Record, slot: float) -> None:
    """Refuse a slot that may have succeeded without a row: old rows are deleted, and 0.4.0 writes none."""
    may_have_started = slot <= record.cursor or slot in record.early_slots
    is_last_run = record.last is not None and record.last.run.slot == slot
    if may_have_started and record.last_success is not None and not is_last_run:
        raise errors.Refused(
            f"the slot {stamp(slot)} of job {job.name} may have succeeded already, because its outcome is not recorded:"
            " add --force to run it anyway"
        )
