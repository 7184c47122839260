"""The runs table, which `hactl job-runs` shows. It has a row for each run and for each series of skipped slots.

No code writes rows directly. `change_record` derives them from each change of a job's record, in the same transaction.
So every slot that the cursor passes gets a row, a repeated transaction adds none, and the lease's fence protects the
rows as it protects the record.

Old rows are deleted. A row is *routine* if it only repeats the outcome of the run before it. Routine and other rows
have separate limits for each outcome, so neither daily successes nor endless failures push out the first failure.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.scheduler import records, store
from controller.scheduler.listing import RunStatus, format_time
from controller.scheduler.records import Ended, JobId, Record, Started
from controller.scheduler.store import StoredRecord
from dbaccessor.client.aio.database import Transaction
from dbaccessor.support.sanitize import plain

# The number of rows of each kind that a job keeps. A per-model job keeps fewer, but for each model.
MAX_ROWS: Final = 50
MAX_ROWS_OF_MODEL: Final = 5
MAX_OUTPUT_CHARACTERS: Final = 4096

# These are the reasons for which a slot is skipped. They are stored, and `knows_outcome` compares them.
# Other versions match RESTORED and RAN_EARLY, so never reword those.
PAUSED: Final = "the job was paused"
RESTORED: Final = "the cluster was restored or rebuilt, so it is unknown whether a run has started"
RESCHEDULED: Final = "the schedule was changed or removed before the run could start"
BUSY: Final = "an earlier run was still in progress, or was being retried"
LATE: Final = "no controller could start the job in time, a setting was missing, or the clock was set forward"
RAN_EARLY: Final = "the slot has already run, under a clock that was ahead"

_OF_JOB: Final = "name = ? AND model = ?"
_OF_KIND: Final = f"{_OF_JOB} AND outcome = ? AND is_routine = ?"
_DELETE_OLDEST: Final = (
    "DELETE FROM controller_job_run WHERE number IN"
    f" (SELECT number FROM controller_job_run WHERE {_OF_KIND} ORDER BY number DESC LIMIT -1 OFFSET ?)"
)


async def change_record(
    tx: Transaction, job: JobId, definition: Definition | None, change: Callable[[Record], Record], *, output: str = ""
) -> StoredRecord:
    """Change a record like `store.change_record`, and add the rows that the change implies.

    `definition` has the schedule that applied until now, and is None if the job was not installed. `output` belongs to
    the run that the change ends.
    """
    stored_before = await store.read_record(tx, job)
    before = stored_before.record
    after = change(before)
    stored_after = await store.write_record(tx, job, after, replaces=stored_before)
    if before.running is not None and after.running is None and after.last is not None:
        await _add_ended_run(tx, job, after.last, previous=before.last, output=output)
    # A per-model job also has a record without a model, which has no slots of its own.
    if definition is not None and definition.is_scheduled and definition.per_model == bool(job.model):
        await _add_skipped_slots(tx, job, definition, before=before, after=after)
        if after.cursor < before.cursor:
            await _withdraw_skipped_slots(tx, job, definition, after.cursor)
    if before.running is None and after.running is not None:
        await _add_started_run(tx, job, after.running)
    return stored_after


async def latest(
    tx: Transaction, name: str, model_names: dict[str, str], *, outcome: str = "", request: str = "", limit: int
) -> list[RunStatus]:
    """Return a job's rows, the newest first. `outcome` and `request` are filters, unless they are empty.

    `model_names` maps uuids to names, either for the one selected model or for all models.
    """
    candidates = {"name": name, "outcome": outcome, "request": request}
    filters = {column: value for column, value in candidates.items() if value}
    if len(model_names) == 1:
        filters["model"] = next(iter(model_names))
    condition = " AND ".join(f"{column} = ?" for column in filters)
    rows = await tx.query(
        "SELECT model, outcome, slot, last_slot, started, ended, attempt, controller, reason, output, id, request"
        " FROM controller_job_run WHERE number IN"
        f" (SELECT number FROM controller_job_run WHERE {condition} ORDER BY number DESC LIMIT ?) ORDER BY number DESC",
        (*filters.values(), limit),
    )
    return [
        RunStatus(
            name=name,
            model=model_names[row["model"]],
            outcome=row["outcome"],
            slot=format_time(row["slot"]),
            last_slot=format_time(row["last_slot"]),
            started=format_time(row["started"]),
            ended=format_time(row["ended"]),
            attempt=row["attempt"],
            controller=row["controller"],
            reason=row["reason"],
            output=row["output"],
            id=row["id"],
            request=row["request"],
        )
        for row in rows
        if row["model"] in model_names
    ]


async def outcomes_by_attempt(tx: Transaction, job: JobId, slot: float) -> dict[int, str]:
    """Return the outcome of each attempt at this slot that the table still has. A skip counts as attempt 0."""
    sql = f"SELECT attempt, outcome FROM controller_job_run WHERE {_OF_JOB} AND ? IN (slot, last_slot) ORDER BY number"
    return {row["attempt"]: row["outcome"] for row in await tx.query(sql, (*job, slot))}


async def knows_outcome(tx: Transaction, job: JobId, slot: float) -> bool:
    """Return whether the table shows for certain if this slot succeeded."""
    rows = await tx.query(
        f"SELECT number, reason FROM controller_job_run WHERE {_OF_JOB}"
        " AND ? BETWEEN slot AND coalesce(last_slot, slot) ORDER BY number DESC LIMIT 1",
        (*job, slot),
    )
    newest = rows.first()
    if newest is None or newest["reason"] in (RESTORED, RAN_EARLY):
        return False
    # A later run may have made up for the slot. Such a success is never routine, so its row can have been deleted only
    # if the non-routine successes have since reached their limit.
    later_successes = await tx.query(
        f"SELECT count(*) FROM controller_job_run WHERE {_OF_JOB}"
        " AND outcome = 'succeeded' AND NOT is_routine AND number > ?",
        (*job, newest["number"]),
    )
    return int(later_successes.scalar()) < _max_rows(job)


async def slots_started_after(tx: Transaction, job: JobId, time: float) -> list[float]:
    """Return the slots later than `time` for which a run has started."""
    sql = f"SELECT slot FROM controller_job_run WHERE {_OF_JOB} AND slot > ? AND outcome != 'skipped'"
    return [slot for (slot,) in await tx.query(sql, (*job, time))]


async def delete_all(tx: Transaction, job: JobId) -> None:
    await tx.execute(f"DELETE FROM controller_job_run WHERE {_OF_JOB}", job)


async def _add_started_run(tx: Transaction, job: JobId, run: Started) -> None:
    # An older row may still show "running", because a controller on version 0.4.0 ends a lost run only in the record.
    await tx.execute(
        f"UPDATE controller_job_run SET outcome = 'interrupted', reason = ? WHERE {_OF_JOB} AND outcome = 'running'",
        (records.LOST, *job),
    )
    await _insert(tx, job, outcome="running", **_columns_of(run))


async def _add_ended_run(tx: Transaction, job: JobId, ended: Ended, *, previous: Ended | None, output: str) -> None:
    """Replace a run's "running" row with its final row."""
    run = ended.run
    # A success that makes up for a failed or skipped slot is never routine. `knows_outcome` relies on that.
    is_notable = run.request != "" or (run.attempt > 1 and ended.outcome == "succeeded")
    is_alike = previous is not None and (previous.outcome, bool(previous.error)) == (ended.outcome, bool(ended.error))
    is_routine = is_alike and not is_notable
    printable_output = "\n".join(plain(line.expandtabs(), None) for line in output.splitlines())
    await tx.execute(
        f"DELETE FROM controller_job_run WHERE {_OF_JOB} AND outcome = 'running' AND id = ?", (*job, run.id)
    )
    await _add_final_row(
        tx,
        job,
        outcome=ended.outcome,
        is_routine=is_routine,
        ended=ended.time,
        reason=ended.error,
        output=printable_output[-MAX_OUTPUT_CHARACTERS:],
        **_columns_of(run),
    )


async def _add_skipped_slots(
    tx: Transaction, job: JobId, definition: Definition, *, before: Record, after: Record
) -> None:
    """Add rows for the slots that the cursor has passed without starting them."""
    if not 0 < before.cursor < after.cursor:
        return
    has_started = before.running is None and after.running is not None
    ran_early = not has_started and after.cursor in before.early_slots
    is_at_due_slot = has_started or ran_early
    # The slot at the cursor then gets a row of its own. Slots are whole seconds, so half a second excludes just that.
    until = after.cursor - 0.5 if is_at_due_slot else after.cursor
    cursor = before.effective_cursor(definition)
    last_slot = schedule.due_slot(definition, after=cursor, now=until)
    if last_slot is not None:
        first_slot = schedule.next_slot(definition, after=cursor)
        reason = _reason_for_skip(before, after, first_slot, is_at_due_slot=is_at_due_slot)
        await _add_final_row(
            tx, job, outcome="skipped", is_routine=reason == BUSY, slot=first_slot, last_slot=last_slot, reason=reason
        )
    if ran_early:
        await _add_final_row(
            tx, job, outcome="skipped", is_routine=True, slot=after.cursor, last_slot=after.cursor, reason=RAN_EARLY
        )


def _reason_for_skip(before: Record, after: Record, first_skipped: float, *, is_at_due_slot: bool) -> str:
    if before.is_paused:
        return PAUSED
    if before.epoch != after.epoch:
        return RESTORED if before.epoch else LATE
    if not is_at_due_slot:
        return RESCHEDULED
    if _has_blocked_slots(before.last, first_skipped, due_slot=after.cursor):
        return BUSY
    return LATE


def _has_blocked_slots(last: Ended | None, first_skipped: float, due_slot: float) -> bool:
    """Return whether the skipped slots were blocked by the last run or, if it was a retry, by the delay before it."""
    if last is None or last.time < first_skipped or last.error.endswith(records.LOST):
        return False
    is_retry = last.run.attempt > 1 and not last.run.request
    return is_retry or last.run.time < due_slot


async def _withdraw_skipped_slots(tx: Transaction, job: JobId, definition: Definition, cursor: float) -> None:
    """Remove the slots after the cursor from the "skipped" rows.

    The cursor was set back, so they will run after all.
    """
    ends_after_cursor = f"{_OF_JOB} AND outcome = 'skipped' AND last_slot > ?"
    last_passed_slot = schedule.due_slot(definition, after=0, now=cursor) or 0
    await tx.execute(f"DELETE FROM controller_job_run WHERE {ends_after_cursor} AND slot > ?", (*job, cursor, cursor))
    await tx.execute(
        f"UPDATE controller_job_run SET last_slot = max(slot, ?) WHERE {ends_after_cursor}",
        (last_passed_slot, *job, cursor),
    )


async def _add_final_row(tx: Transaction, job: JobId, *, outcome: str, is_routine: bool, **columns: Any) -> None:
    """Insert a row, and delete the oldest rows of its kind that exceed the limit."""
    await _insert(tx, job, outcome=outcome, is_routine=int(is_routine), **columns)
    await tx.execute(_DELETE_OLDEST, (*job, outcome, int(is_routine), _max_rows(job)))


def _max_rows(job: JobId) -> int:
    return MAX_ROWS_OF_MODEL if job.model else MAX_ROWS


async def _insert(tx: Transaction, job: JobId, **columns: Any) -> None:
    row = {"name": job.name, "model": job.model, **columns}
    placeholders = ", ".join("?" for _ in row)
    await tx.execute(f"INSERT INTO controller_job_run ({', '.join(row)}) VALUES ({placeholders})", tuple(row.values()))


def _columns_of(run: Started) -> dict[str, Any]:
    return {
        "id": run.id,
        "request": run.request,
        "slot": run.slot,
        "attempt": run.attempt,
        "controller": run.controller,
        "started": run.time,
    }
