"""Says why a job is not healthy, for the status, `hactl jobs` and the metrics. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from controller.jobs import schedule
from controller.jobs.definition import Definition
from controller.scheduler.listing import stamp
from controller.scheduler.records import JobId, Record

# Clocks may differ by this much without a report.
MAX_SKEW_SECONDS: Final = 10.0
MAX_OVERDUE_SECONDS: Final = 60.0
_OBSERVE_SECONDS: Final = 5.0
# One or two outages do not show that a job is too slow for its schedule.
_MIN_GAPS: Final = 3


class Overdue:
    """Finds the `jobs` that stay due by this controller's clock, as they do if their holder's clock is behind."""

    def __init__(self) -> None:
        self.jobs: set[JobId] = set()
        self._due: dict[JobId, tuple[Record, float]] = {}  # Each with the time at which it was first seen.
        self._next_look = 0.0

    def observe(self, idle: Mapping[JobId, tuple[Definition, Record]], now: float, monotonic: float) -> None:
        """Look at the jobs that have a holder and no run."""
        self._due = {job: seen for job, seen in self._due.items() if job in idle and idle[job][1] == seen[0]}
        if monotonic >= self._next_look:  # Evaluating cron for each model at each poll would be costly.
            self._next_look = monotonic + _OBSERVE_SECONDS
            self._due = {
                job: self._due.get(job, (record, monotonic))
                for job, (definition, record) in idle.items()
                if definition.is_scheduled and record.due_at(definition, now) < now
            }
        self.jobs = {job for job, (_, since) in self._due.items() if monotonic - since >= MAX_OVERDUE_SECONDS}


def problem(definition: Definition, record: Record, now: float) -> str | None:
    """Return what is wrong, as the end of a sentence that names the job."""
    if record.is_paused or not definition.is_scheduled:
        return record.problem
    return _clock_problem(definition, record, now) or record.problem or _pace_problem(record)


def _clock_problem(definition: Definition, record: Record, now: float) -> str | None:
    if record.cursor <= now + MAX_SKEW_SECONDS or schedule.next_slot(definition, now) > record.cursor:
        return None
    remedy = "correct the clocks, then pause and resume it" if record.is_ahead(now) else "check the clocks"
    return f"starts no slot up to {stamp(record.cursor)}, because a controller's clock has shown that time: {remedy}"


def _pace_problem(record: Record) -> str | None:
    if sum(map(bool, record.gaps)) < _MIN_GAPS or sum(record.gaps) <= len(record.gaps):
        return None
    return "skips most of its slots: make its runs shorter, or schedule it less often"
