"""Translates cron expressions and time zones, as people write them, into the syntax of cronsim and zoneinfo.

Operators paste expressions from other schedulers, whose dialects differ. This module accepts each spelling that has
only one possible meaning. `cron_advice` explains the others.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import re
import zoneinfo
from dataclasses import dataclass
from typing import Final

from cronsim import CronSim, CronSimError

NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}

# cronsim needs a start time even to parse an expression.
_ANY_TIME: Final = datetime.datetime.fromtimestamp(0, datetime.UTC)
_MONTHS: Final = "january february march april may june july august september october november december"
_WEEKDAYS: Final = "sunday monday tuesday wednesday thursday friday saturday"
_SUNDAY_AS_SEVEN: Final = 7  # In cron, both 0 and 7 are Sunday.
_RANGE: Final = re.compile(r"(?P<first>\w+)-(?P<last>\w+)(?:/(?P<step>[1-9]\d*))?")
# This matches one number with its unit in the duration of `@every`, such as "1h" or "30 minutes".
_AMOUNT: Final = r"(\d{1,10}(?:\.\d+)?) ?(s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?)(?![a-z]) ?"
_SECONDS_BY_FIRST_LETTER: Final = {"s": 1, "m": 60, "h": 3600, "d": 86400}


@dataclass(frozen=True)
class Field:
    """One of cron's five fields.

    `unit` is what a step such as `*/5` counts in this field. `names` has a name for each of the `values`, or is empty.
    """

    unit: str
    values: range
    names: tuple[str, ...] = ()

    def translate(self, text: str) -> str:
        """Return the text of this field in cronsim's spelling."""
        if text == "?" and self.unit == "days":  # Quartz and AWS write this for "any day".
            return "*"
        abbreviated = re.sub(r"[A-Za-z]{4,}", self._abbreviate, text)
        return ",".join(self._expand_wrapping_range(term) for term in abbreviated.split(","))

    def _abbreviate(self, match: re.Match[str]) -> str:
        """Shorten a name such as "Monday" or "Sept" to three letters. Leave any other word as it is."""
        word = match[0]
        if any(name.startswith(word.lower()) for name in self.names):
            return word[:3]
        return word

    def _expand_wrapping_range(self, term: str) -> str:
        """Expand a range that wraps around, such as SAT-SUN or 22-2, into a list. Leave other terms alone."""
        match = _RANGE.fullmatch(term)
        if match is None:
            return term
        first = self._parse_value(match["first"])
        last = self._parse_value(match["last"])
        step = int(match["step"] or 1)
        if first is None or last is None or first <= last or step > len(self.values):
            return term
        values = [*range(first, self.values.stop), *range(self.values.start, last + 1)]
        return ",".join(self._format_value(value) for value in values[::step])

    def _parse_value(self, word: str) -> int | None:
        """Return the value of a number or a three-letter name, or None if this field has no such value."""
        if word.isdecimal():
            number = int(word)
            return number if number in self.values or number == _SUNDAY_AS_SEVEN else None
        for name, value in zip(self.names, self.values, strict=False):
            if name[:3] == word.lower():
                return value
        return None

    def _format_value(self, value: int) -> str:
        if not self.names:
            return str(value)
        name = self.names[value - self.values.start]
        return name[:3].upper()


FIELDS: Final = (
    Field(unit="minutes", values=range(60)),
    Field(unit="hours", values=range(24)),
    Field(unit="days", values=range(1, 32)),
    Field(unit="months", values=range(1, 13), names=tuple(_MONTHS.split())),
    Field(unit="days", values=range(7), names=tuple(_WEEKDAYS.split())),
)


@functools.lru_cache(maxsize=1024)
def translate(text: str) -> str:
    """Return the expression in cronsim's spelling, or as a nickname, which the caller must look up in NICKNAMES.

    An expression that cronsim accepts already is returned unchanged. An invalid one raises no error here.
    """
    if text.strip() in NICKNAMES or is_accepted(text):
        return text
    without_comment = re.sub(r"\s#.*", "", text)
    with_tight_lists = re.sub(r"\s*,\s*", ",", without_comment)
    words = with_tight_lists.replace("\N{EN DASH}", "-").split()
    if len(words) == len(FIELDS):
        return " ".join(field.translate(word) for field, word in zip(FIELDS, words, strict=True))
    if text.lstrip().startswith("@"):
        return " ".join(words).lower()
    return " ".join(words)


def is_accepted(text: str) -> bool:
    """Return whether cronsim can parse the expression."""
    try:
        CronSim(text, _ANY_TIME)
    except CronSimError:
        return False
    return True


def explain(text: str) -> str:
    """Return a plain English description of an accepted expression."""
    return CronSim(text, _ANY_TIME).explain()


def split_zone(text: str) -> tuple[str | None, str]:
    """Return the time zone of a leading `CRON_TZ=` or `TZ=`, or None without one, and the rest of the expression."""
    match = re.fullmatch(r"\s*(?:CRON_)?TZ=(?P<zone>\S+)\s+(?P<rest>.*)", text, re.DOTALL)
    if match is None:
        return None, text
    return match["zone"], match["rest"]


def interval_seconds(text: str) -> int | None:
    """Return the interval of an expression such as `@every 1h30m`, or None for any other kind. Raises ValueError."""
    keyword, _, duration = " ".join(text.lower().split()).partition(" ")
    if keyword != "@every":
        return None
    seconds = 0.0
    for number, unit in re.findall(_AMOUNT, duration):
        seconds += float(number) * _SECONDS_BY_FIRST_LETTER[unit[0]]
    seconds = round(seconds, 6)  # In floating point, 1.1 hours are not exactly 3960 seconds.
    if not re.fullmatch(f"(?:{_AMOUNT})+", duration) or not seconds.is_integer():
        raise ValueError(f"{text!r} must be a whole number of seconds, in the units s, m, h or d, as in '@every 1h30m'")
    return int(seconds)


@functools.lru_cache(maxsize=1024)
def zone_name(text: str) -> str:
    """Return the name of a time zone as zoneinfo spells it. Case does not matter. Raises ValueError."""
    with contextlib.suppress(KeyError, ValueError, OSError):
        return zoneinfo.ZoneInfo(text).key
    key = "_".join(text.lower().split())
    zones = {name.lower(): name for name in sorted(zoneinfo.available_timezones())}
    zones["z"] = "UTC"
    if key in zones:
        return zones[key]
    advice = f"{text!r} is not a valid time zone: use a location, such as"
    if key.isidentifier():  # It may be a city without its continent.
        for lowercase_name, name in zones.items():
            if lowercase_name.endswith(f"/{key}"):
                raise ValueError(f"{advice} {name!r}")
    raise ValueError(f"{advice} 'Europe/Berlin'; an offset or abbreviation does not specify when the clocks change")
