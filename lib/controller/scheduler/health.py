"""Detects and describes job problems that the operator should know about.

The unit's status, `hactl jobs` and the metrics all show the result.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.scheduler.listing import format_time
from controller.scheduler.records import JobId, Record

# The controllers' clocks may differ by this much before that is reported.
MAX_SKEW_SECONDS: Final = 10.0
MAX_OVERDUE_SECONDS: Final = 60.0
# Computing the next slot for every model on every poll would be expensive, so look for due jobs at this interval.
_SEARCH_SECONDS: Final = 5.0
# A job counts as too slow only if this many runs came after skipped slots. One or two may be due to outages.
_MIN_GAPS: Final = 3


class _DueJob(NamedTuple):
    """A job that is due: its record, and when it was first seen with that record, on the monotonic clock."""

    record: Record
    since: float


class OverdueJobs:
    """Finds jobs that are long overdue by this controller's clock, but that their holder has not started.

    The usual cause is that the holder's clock is behind. `jobs` is the result of the last call of `observe`.
    """

    def __init__(self) -> None:
        self.jobs: set[JobId] = set()
        self._due: dict[JobId, _DueJob] = {}
        self._next_search_at = 0.0

    def observe(self, idle: Mapping[JobId, tuple[Definition, Record]], now: float, monotonic: float) -> None:
        """Update `jobs`. `idle` has the jobs that have a holder, but no run in progress."""
        for job, due in list(self._due.items()):
            if job not in idle:
                del self._due[job]
                continue
            _, record = idle[job]
            if record != due.record:  # The holder has done something since.
                del self._due[job]
        if monotonic >= self._next_search_at:
            self._next_search_at = monotonic + _SEARCH_SECONDS
            self._due = {
                job: self._due.get(job, _DueJob(record, since=monotonic))
                for job, (definition, record) in idle.items()
                if definition.is_scheduled and record.due_at(definition, now) < now
            }
        self.jobs = {job for job, due in self._due.items() if monotonic - due.since >= MAX_OVERDUE_SECONDS}


def problem(definition: Definition, record: Record, now: float) -> str | None:
    """Return what is wrong with a job, as the end of a sentence that begins with the job's name, or None."""
    if record.is_paused or not definition.is_scheduled:
        return record.problem
    return _clock_problem(definition, record, now) or record.problem or _pace_problem(record)


def _clock_problem(definition: Definition, record: Record, now: float) -> str | None:
    """Report a cursor in the future, if it prevents a slot from running."""
    if record.cursor <= now + MAX_SKEW_SECONDS or schedule.next_slot(definition, now) > record.cursor:
        return None
    remedy = "correct the clocks, then pause and resume it" if record.is_far_ahead(now) else "check the clocks"
    cursor = format_time(record.cursor)
    return f"skips all slots up to {cursor}, because a controller's clock has already shown that time: {remedy}"


def _pace_problem(record: Record) -> str | None:
    """Report a job that has recently skipped more slots than it has run."""
    recent_runs = len(record.gaps)
    skipped_slots = sum(record.gaps)
    runs_after_a_gap = len([gap for gap in record.gaps if gap > 0])
    if runs_after_a_gap < _MIN_GAPS or skipped_slots <= recent_runs:
        return None
    return "skips most of its slots: make its runs shorter, or schedule it less often"
