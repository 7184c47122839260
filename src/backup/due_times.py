"""Records this unit's backup times for the metrics, so that Prometheus can alert when a backup is overdue."""

from __future__ import annotations

import datetime
from collections.abc import Iterable

import msgspec

import paths
from dbaccessor.state import backup_times

_DAILY = "*-*-* %H:%M:%S UTC"


def sync(calendar: str) -> None:
    """Store the schedule (`options.Backups.calendar`). If it has changed, recompute when the next backup is due."""
    times = backup_times.read(paths.STATE_DIR)
    if calendar != times.calendar:
        due = next_time(calendar, datetime.datetime.now(datetime.UTC))
        backup_times.write(paths.STATE_DIR, msgspec.structs.replace(times, calendar=calendar, due=due))


def record_success() -> None:
    """Record that a backup has just succeeded, and when the next one is due."""
    now = datetime.datetime.now(datetime.UTC)
    times = backup_times.read(paths.STATE_DIR)
    due = next_time(times.calendar, now)
    backup_times.write(paths.STATE_DIR, msgspec.structs.replace(times, last=now, due=due))


def adopt_last(peer_times: Iterable[datetime.datetime]) -> datetime.datetime | None:
    """Record and return the time of the last backup on any unit, so that the metric outlives the unit that made it."""
    times = backup_times.read(paths.STATE_DIR)
    last = max(filter(None, (times.last, *peer_times)), default=None)
    if last != times.last:
        backup_times.write(paths.STATE_DIR, msgspec.structs.replace(times, last=last))
    return last


def next_time(calendar: str, after: datetime.datetime) -> datetime.datetime | None:
    """Return the first scheduled time that is later than `after`; None without a schedule. Pure."""
    if not calendar:
        return None
    if calendar == "hourly":
        return after.replace(minute=0, second=0, microsecond=0) + datetime.timedelta(hours=1)
    time_of_day = datetime.datetime.strptime(calendar, _DAILY).replace(tzinfo=datetime.UTC).timetz()
    today = datetime.datetime.combine(after.date(), time_of_day)
    return today if today > after else today + datetime.timedelta(days=1)
