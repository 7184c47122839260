"""Computes a job's slots, the times at which it is scheduled to run, as Unix timestamps.

This module needs cronsim, so it runs in controllerd, hactl and tests, but never in a job's process.
"""

from __future__ import annotations

import datetime
import functools
import importlib.resources
import math
import zoneinfo
from dataclasses import replace
from typing import Final

from cronsim import CronSim, CronSimError

from controller.jobs import cron, cron_advice
from controller.jobs.definition import Definition

# How far new time zone rules can move a slot: the amounts by which clocks change for daylight saving time.
_RULE_SHIFTS_SECONDS: Final = (1800, 3600, 7200)
_MAX_CRON_CHARACTERS: Final = 2000


class Ambiguous(ValueError):
    """The schedule is valid, but it may not mean what its author intended."""


def normalized(definition: Definition) -> Definition:
    """Return the definition with its schedule in the spelling that every release can read. Raises ValueError."""
    if definition.cron is None:
        return definition
    if not isinstance(definition.cron, str):
        raise ValueError(f"`cron` must be a single string: {cron_advice.FORM}")
    if len(definition.cron) > _MAX_CRON_CHARACTERS:
        raise ValueError(f"`cron` is longer than {_MAX_CRON_CHARACTERS} characters: {cron_advice.FORM}")
    inline_zone, expression = cron.split_zone(definition.cron)
    zone = cron.zone_name(inline_zone or definition.timezone)
    if cron.zone_name(definition.timezone) not in ("UTC", zone):
        raise ValueError(f"`cron` specifies the time zone {zone}, but `timezone` is {definition.timezone}: remove one")
    interval_seconds = cron.interval_seconds(expression)
    if interval_seconds is not None:
        if zone != "UTC":
            raise ValueError(
                f"{expression!r} is an interval, which ignores the time zone: remove the zone, or specify the hours"
            )
        return replace(definition, every_seconds=interval_seconds, cron=None, timezone=zone)
    expression = cron.translate(expression)
    if expression == definition.cron and zone == definition.timezone:
        return definition  # This is the usual case, and `replace` would check the whole definition again.
    return replace(definition, cron=expression, timezone=zone)


def check(definition: Definition, now: float) -> None:
    """Raise ValueError if a new schedule is wrong or never due, and Ambiguous if it can be read in several ways.

    The other functions accept an ambiguous schedule, because an earlier release may have installed it.
    """
    definition = normalized(definition)
    if definition.cron is None:
        return
    advice = cron_advice.problem(definition.cron, definition.timezone)
    try:
        first_slot = next_slot(definition, now)
    except CronSimError as error:
        message = f"{definition.cron!r} is not a cron expression ({str(error).lower()}): {cron_advice.FORM}"
        raise ValueError(advice or message) from error
    if first_slot == math.inf:
        raise ValueError(advice or f"the cron expression {definition.cron!r} is never due")
    if advice is not None:
        raise Ambiguous(advice)


def next_slot(definition: Definition, after: float) -> float:
    """Return the first slot that is later than `after`, or infinity if there is none.

    The slots of `every` are the multiples of its interval, so all controllers compute the same ones.
    """
    definition = normalized(definition)
    interval = definition.every_seconds
    if interval is not None:
        return (after // interval + 1) * interval
    for local_time in _iterate_cron(definition, start=after):
        slot = local_time.timestamp()
        if slot > after:  # When the clocks go back, cronsim may return a time from before the change.
            return slot
    return math.inf


def due_slot(definition: Definition, after: float, now: float) -> float | None:
    """Return the latest slot that is later than `after` and not later than `now`, or None if there is none."""
    definition = normalized(definition)
    first_slot = next_slot(definition, after)
    if first_slot > now:
        return None
    interval = definition.every_seconds
    if interval is not None:
        return now // interval * interval
    # cronsim can search backwards, but may then loop forever at a clock change, and a forward search from `after` may
    # have to step through millions of slots. So first find a recent slot, using a window that doubles in size.
    slot = first_slot
    window_seconds = 1.0
    while now - window_seconds > after:
        candidate = next_slot(definition, now - window_seconds)
        if candidate <= now:
            slot = candidate
            break
        window_seconds *= 2
    while (later_slot := next_slot(definition, slot)) <= now:
        slot = later_slot
    return slot


def postponed_slot(definition: Definition, slot: float) -> float:
    """Return the later time to which new time zone rules have moved a past slot, or otherwise the slot itself.

    The old rules are unknown. A slot counts as postponed if the schedule no longer has it, has one that is a clock
    change later, and has no earlier one that it could have become. If in doubt, a slot is repeated rather than skipped.
    """
    if definition.timezone == "UTC":
        return slot
    later_slot = next_slot(definition, slot)
    earliest = slot - max(_RULE_SHIFTS_SECONDS)
    if later_slot - slot in _RULE_SHIFTS_SECONDS and next_slot(definition, earliest - 1) == later_slot:
        return later_slot
    return slot


def _iterate_cron(definition: Definition, start: float) -> CronSim:
    text = (definition.cron or "").strip()
    expression = cron.NICKNAMES.get(text, text)
    return CronSim(expression, datetime.datetime.fromtimestamp(start, _load_zone(definition.timezone)))


@functools.cache
def _load_zone(name: str) -> zoneinfo.ZoneInfo:
    """Load a zone from the tzdata package. `ZoneInfo` prefers the machine's rules, which differ between controllers."""
    rules = importlib.resources.files("tzdata") / "zoneinfo" / name
    if not rules.is_file():  # Only the machine has names such as "localtime".
        return zoneinfo.ZoneInfo(name)
    with rules.open("rb") as file:
        return zoneinfo.ZoneInfo.from_file(file, key=name)
