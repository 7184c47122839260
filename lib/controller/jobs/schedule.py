"""The slots of a schedule, in seconds since 1970. Pure. It needs cronsim, so the job's process never imports it."""

from __future__ import annotations

import datetime
import math
import zoneinfo
from dataclasses import replace

from cronsim import CronSim, CronSimError

from controller.jobs import cron
from controller.jobs.definition import Definition


class Ambiguous(ValueError):
    """The schedule works, but it may not mean what its author meant."""


def normalized(definition: Definition) -> Definition:
    """Return the definition with its schedule in the spelling that every release can read. Raises ValueError."""
    if definition.cron is None:
        return definition
    if not isinstance(definition.cron, str):
        raise ValueError(f"`cron` must be one text: {cron.FORM}")
    inline_zone, text = cron.split_zone(definition.cron)
    zone = cron.zone_name(inline_zone or definition.timezone)
    if cron.zone_name(definition.timezone) not in ("UTC", zone):
        raise ValueError(f"`cron` names the time zone {zone}, but `timezone` is {definition.timezone}: remove one")
    if (seconds := cron.interval_seconds(text)) is not None:
        if zone != "UTC":
            raise ValueError(
                f"{text!r} is an interval, which ignores the time zone: remove the zone, or name the hours"
            )
        return replace(definition, every_seconds=seconds, cron=None, timezone=zone)
    text = cron.translate(text)
    is_unchanged = (text, zone) == (definition.cron, definition.timezone)
    return definition if is_unchanged else replace(definition, cron=text, timezone=zone)


def check(definition: Definition, now: float) -> None:
    """Raise ValueError if a new schedule is wrong or never due, and Ambiguous if it has several readings.

    The other functions accept an ambiguous schedule, because an earlier release may have installed it.
    """
    definition = normalized(definition)
    if definition.cron is None:
        return
    problem = cron.problem(definition.cron, definition.timezone)
    try:
        if next_slot(definition, now) == math.inf:
            raise ValueError(problem or f"the cron expression {definition.cron!r} is never due")
    except CronSimError as error:
        wrong = f"{definition.cron!r} is not a cron expression ({str(error).lower()}): {cron.FORM}"
        raise ValueError(problem or wrong) from error
    if problem is not None:
        raise Ambiguous(problem)


def next_slot(definition: Definition, after: float) -> float:
    """Return the first slot later than `after`; infinity if there is none."""
    definition = normalized(definition)
    if (every := definition.every_seconds) is not None:
        return (after // every + 1) * every
    # When the clocks go back, cronsim may return a time of the first pass through the repeated hour.
    slots = (slot.timestamp() for slot in _cron(definition, after))
    return next((slot for slot in slots if slot > after), math.inf)


def due_slot(definition: Definition, after: float, now: float) -> float | None:
    """Return the latest slot that is later than `after` and not later than `now`. Earlier ones are skipped."""
    definition = normalized(definition)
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
    zone = zoneinfo.ZoneInfo(definition.timezone)
    text = (definition.cron or "").strip()
    return CronSim(cron.NICKNAMES.get(text, text), datetime.datetime.fromtimestamp(start, zone))
