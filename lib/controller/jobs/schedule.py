"""The slots of a schedule, in seconds since 1970. Pure. It needs cronsim, so the job's process never imports it."""

from __future__ import annotations

import datetime
import math
import zoneinfo
from typing import Final

from cronsim import CronSim, CronSimError

from controller.jobs.definition import Definition

_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def check(definition: Definition, now: float) -> None:
    """Raise ValueError if the schedule is wrong, or never due."""
    try:
        if definition.is_scheduled and next_slot(definition, now) == math.inf:
            raise ValueError(f"the cron expression {definition.cron!r} is never due")
    except CronSimError as error:
        raise ValueError(f"{definition.cron!r} is no cron expression, such as '30 3 * * *': {error}") from error


def next_slot(definition: Definition, after: float) -> float:
    """Return the first slot later than `after`; infinity if there is none."""
    if (every := definition.every_seconds) is not None:
        return (after // every + 1) * every
    # When the clocks go back, cronsim may return a time of the first pass through the repeated hour.
    slots = (slot.timestamp() for slot in _cron(definition, after))
    return next((slot for slot in slots if slot > after), math.inf)


def due_slot(definition: Definition, after: float, now: float) -> float | None:
    """Return the latest slot that is later than `after` and not later than `now`. Earlier ones are skipped."""
    if (first := next_slot(definition, after)) > now:
        return None
    if (every := definition.every_seconds) is not None:
        return now // every * every
    # Search forwards from ever earlier times: backwards, cronsim can loop for ever where the clocks change.
    span = 1.0
    while (slot := next_slot(definition, max(after, now - span))) > now and now - span > after:
        span *= 2
    slot = slot if slot <= now else first
    while (later := next_slot(definition, slot)) <= now:
        slot = later
    return slot


def _cron(definition: Definition, start: float) -> CronSim:
    try:
        zone = zoneinfo.ZoneInfo(definition.timezone)
    except (KeyError, ValueError, OSError) as error:
        raise ValueError(f"{definition.timezone!r} is no time zone, such as 'Europe/Berlin'") from error
    text = (definition.cron or "").strip()
    return CronSim(_NICKNAMES.get(text, text), datetime.datetime.fromtimestamp(start, zone))
