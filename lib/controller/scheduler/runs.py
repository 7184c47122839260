"""The table of runs: one row for each run of a job, and one for each series of skipped slots.

The rows are derived from each change of a job's record, in the same transaction. So the cursor passes no slot without
a row, a repeated transaction adds nothing, and the fence that guards the record guards the rows too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.scheduler import records, store
from controller.scheduler.listing import RunStatus, stamp
from controller.scheduler.records import Ended, JobId, Record, Started
from dbaccessor.client.aio.database import Transaction
from dbaccessor.support.sanitize import plain

# These limits apply to each outcome, and separately to its routine rows, which only repeat the outcome before them.
# So neither daily successes nor an endless series of failures push out the first failure.
MAX_ROWS: Final = 50
MAX_ROWS_OF_MODEL: Final = 5
MAX_OUTPUT_CHARACTERS: Final = 4096

PAUSED: Final = "the job was paused"
RESTORED: Final = "the cluster was restored or rebuilt, so it is unknown whether a run has started"
RESCHEDULED: Final = "the schedule was changed or removed before the run could start"
BUSY: Final = "an earlier run was still in progress, or was being retried"
LATE: Final = "no controller could start the job in time, a setting was missing, or the clock was set forward"
RAN_EARLY: Final = "the slot has already run, under a clock that was ahead"

_OF_JOB: Final = "name = ? AND model = ?"
_OF_KIND: Final = f"{_OF_JOB} AND outcome = ? AND is_routine = ?"
_PRUNE: Final = (
    "DELETE FROM controller_job_run WHERE number IN"
    f" (SELECT number FROM controller_job_run WHERE {_OF_KIND} ORDER BY number DESC LIMIT -1 OFFSET ?)"
)


async def change_record(
    tx: Transaction, job: JobId, definition: Definition | None, change: Callable[[Record], Record], output: str = ""
) -> tuple[int, Record]:
    """Change a record like `store.change_record`, and add the rows for what has happened.

    `definition` has the schedule that applied until now. `output` belongs to the run that the change ends.
    """
    before = Record()

    def observed(record: Record) -> Record:
        nonlocal before
        before = record
        return change(record)

    changed, after = await store.change_record(tx, job, observed)
    started = after.running if before.running is None else None
    if before.running is not None and after.running is None and after.last is not None:
        await _add_end(tx, job, after.last, before.last, output)
    if definition is not None and definition.is_scheduled and definition.per_model == bool(job.model):
        await _add_skipped(tx, job, definition, before, after)
        if after.cursor < before.cursor:
            await _withdraw_skipped(tx, job, definition, after.cursor)
    if started is not None:
        # A controller of 0.4.0 that takes a job over ends the lost run only in the record.
        await tx.execute(
            "UPDATE controller_job_run SET outcome = 'interrupted', reason = ?"
            f" WHERE {_OF_JOB} AND outcome = 'running'",
            (records.LOST, *job),
        )
        await _insert(tx, job, outcome="running", **_columns(started))
    return changed, after


async def latest(
    tx: Transaction, name: str, models: dict[str, str], *, outcome: str = "", request: str = "", limit: int
) -> list[RunStatus]:
    """Return a job's rows, the newest first. `models` has the name for each uuid: of one model, or of all."""
    wanted = {key: value for key, value in (("name", name), ("outcome", outcome), ("request", request)) if value}
    if len(models) == 1:
        wanted["model"] = next(iter(models))
    condition = " AND ".join(f"{column} = ?" for column in wanted)
    rows = await tx.query(
        "SELECT model, outcome, slot, last_slot, started, ended, attempt, controller, reason, output, id, request"
        " FROM controller_job_run WHERE number IN"
        f" (SELECT number FROM controller_job_run WHERE {condition} ORDER BY number DESC LIMIT ?) ORDER BY number DESC",
        (*wanted.values(), limit),
    )
    return [
        RunStatus(name, models[model], result, stamp(slot), stamp(last_slot), stamp(started), stamp(ended), *rest)
        for model, result, slot, last_slot, started, ended, *rest in rows
        if model in models
    ]


async def attempts(tx: Transaction, job: JobId, slot: float) -> dict[int, str]:
    """Return the outcome of each attempt at this slot that the table still has. A skip is attempt 0."""
    sql = f"SELECT attempt, outcome FROM controller_job_run WHERE {_OF_JOB} AND ? IN (slot, last_slot) ORDER BY number"
    return {row[0]: row[1] for row in await tx.query(sql, (*job, slot))}


async def knows_outcome(tx: Transaction, job: JobId, slot: float) -> bool:
    """Return whether a row says what became of this slot, and no later success of the slot can have been deleted."""
    newest = await tx.query(
        f"SELECT number, reason FROM controller_job_run WHERE {_OF_JOB}"
        " AND ? BETWEEN slot AND coalesce(last_slot, slot) ORDER BY number DESC LIMIT 1",
        (*job, slot),
    )
    if (row := newest.first()) is None or row[1] in (RESTORED, RAN_EARLY):
        return False
    sql = f"SELECT number FROM controller_job_run WHERE {_OF_KIND} AND number > ?"
    later_successes = list(await tx.query(sql, (*job, "succeeded", 0, row[0])))
    return len(later_successes) < _max_rows(job)


async def started_after(tx: Transaction, job: JobId, time: float) -> list[float]:
    """Return the slots later than `time` for which a run has started."""
    sql = f"SELECT slot FROM controller_job_run WHERE {_OF_JOB} AND slot > ? AND outcome != 'skipped'"
    return [slot for (slot,) in await tx.query(sql, (*job, time))]


async def forget(tx: Transaction, job: JobId) -> None:
    await tx.execute(f"DELETE FROM controller_job_run WHERE {_OF_JOB}", job)


async def _add_end(tx: Transaction, job: JobId, ended: Ended, previous: Ended | None, output: str) -> None:
    run = ended.run
    # A success that makes up for a failed or skipped slot is never routine. `knows_outcome` relies on that.
    is_notable = bool(run.request) or (run.attempt > 1 and ended.outcome == "succeeded")
    is_routine = previous is not None and previous.outcome == ended.outcome and not is_notable
    printable = "\n".join(plain(line.expandtabs(), None) for line in output.splitlines())
    tail = printable[-MAX_OUTPUT_CHARACTERS:]
    await tx.execute(
        f"DELETE FROM controller_job_run WHERE {_OF_JOB} AND outcome = 'running' AND id = ?", (*job, run.id)
    )
    await _add(tx, job, ended.outcome, is_routine, ended=ended.time, reason=ended.error, output=tail, **_columns(run))


async def _add_skipped(tx: Transaction, job: JobId, definition: Definition, before: Record, after: Record) -> None:
    if not 0 < before.cursor < after.cursor:
        return
    has_started = before.running is None and after.running is not None
    ran_early = not has_started and after.cursor in before.early_slots
    # Slots are whole seconds, so half a second less leaves out only the slot at the cursor.
    until = after.cursor - 0.5 if has_started or ran_early else after.cursor
    if (last := schedule.due_slot(definition, before.cursor, until)) is not None:
        first = schedule.next_slot(definition, before.cursor)
        if before.is_paused:
            reason = PAUSED
        elif before.epoch != after.epoch:
            reason = RESTORED if before.epoch else LATE
        elif has_started or ran_early:
            reason = BUSY if _has_blocked(before.last, first, after.cursor) else LATE
        else:
            reason = RESCHEDULED
        await _add(tx, job, "skipped", reason == BUSY, slot=first, last_slot=last, reason=reason)
    if ran_early:
        await _add(tx, job, "skipped", True, slot=after.cursor, last_slot=after.cursor, reason=RAN_EARLY)


def _has_blocked(ended: Ended | None, first_skipped: float, next_slot: float) -> bool:
    """Return whether this run, or the wait before its retry, has kept slots from starting."""
    if ended is None or ended.time < first_skipped or ended.error == records.LOST:
        return False
    is_retry = ended.run.attempt > 1 and not ended.run.request
    return is_retry or ended.run.time < next_slot


async def _withdraw_skipped(tx: Transaction, job: JobId, definition: Definition, cursor: float) -> None:
    """Take back the skips after a cursor that was set back, because those slots will run after all."""
    ahead = f"{_OF_JOB} AND outcome = 'skipped' AND last_slot > ?"
    last = schedule.due_slot(definition, 0, cursor) or 0
    await tx.execute(f"DELETE FROM controller_job_run WHERE {ahead} AND slot > ?", (*job, cursor, cursor))
    await tx.execute(f"UPDATE controller_job_run SET last_slot = max(slot, ?) WHERE {ahead}", (last, *job, cursor))


async def _add(tx: Transaction, job: JobId, outcome: str, is_routine: bool, **columns: Any) -> None:
    """Insert a final row, and delete the oldest of its kind."""
    await _insert(tx, job, outcome=outcome, is_routine=int(is_routine), **columns)
    await tx.execute(_PRUNE, (*job, outcome, int(is_routine), _max_rows(job)))


def _max_rows(job: JobId) -> int:
    return MAX_ROWS_OF_MODEL if job.model else MAX_ROWS


async def _insert(tx: Transaction, job: JobId, **columns: Any) -> None:
    sql = f"INSERT INTO controller_job_run (name, model, {', '.join(columns)}) VALUES (?, ?{', ?' * len(columns)})"
    await tx.execute(sql, (*job, *columns.values()))


def _columns(run: Started) -> dict[str, Any]:
    return {
        "id": run.id,
        "request": run.request,
        "slot": run.slot,
        "attempt": run.attempt,
        "controller": run.controller,
        "started": run.time,
    }
