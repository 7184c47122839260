"""Cron expressions and time zones as people spell them, translated for cronsim and zoneinfo. Pure."""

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
FORM: Final = "write minute, hour, day of month, month and day of week, as in '30 3 * * *'"

_ANY_TIME: Final = datetime.datetime.fromtimestamp(0, datetime.UTC)
_MONTHS: Final = "january february march april may june july august september october november december"
_WEEKDAYS: Final = "sunday monday tuesday wednesday thursday friday saturday"
_UNIT_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_AMOUNT: Final = r"(\d{1,10}(?:\.\d+)?) ?(s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?)(?![a-z]) ?"
_AMBIGUOUS_ZONES: Final = {
    "EST": "it has no daylight saving time; write 'America/New_York', or 'Etc/GMT+5' for UTC-5 all year",
    "MST": "it has no daylight saving time; write 'America/Denver', or 'America/Phoenix' for UTC-7 all year",
    "localtime": "each controller may have another; name a place, such as 'Europe/Berlin'",
}


@dataclass(frozen=True)
class _Field:
    """One of cron's five fields. `unit` is what its step counts, and `names` are those of its `values`."""

    unit: str
    values: range
    names: tuple[str, ...] = ()

    def translate(self, text: str) -> str:
        if text == "?" and self.unit == "days":
            return "*"
        return ",".join(map(self._unwrap, re.sub(r"[A-Za-z]{4,}", self._abbreviate, text).split(",")))

    def _abbreviate(self, word: re.Match[str]) -> str:
        return word[0][:3] if any(name.startswith(word[0].lower()) for name in self.names) else word[0]

    def _unwrap(self, term: str) -> str:
        """Turn a range that passes the field's end, such as SAT-SUN or 22-2, into a list."""
        if not (found := re.fullmatch(r"(\w+)-(\w+)(?:/([1-9]\d*))?", term)):
            return term
        first = self._number(found[1])
        last = self._number(found[2])
        step = int(found[3] or 1)
        if first is None or last is None or first <= last or step > len(self.values):
            return term
        values = [*range(first, self.values.stop), *range(self.values.start, last + 1)][::step]
        return ",".join(self.names[v - self.values.start][:3].upper() if self.names else str(v) for v in values)

    def _number(self, word: str) -> int | None:
        if word.isdecimal():
            return int(word) if int(word) in self.values or int(word) == 7 else None  # Sunday is both 0 and 7.
        return {name[:3]: value for name, value in zip(self.names, self.values, strict=False)}.get(word.lower())


_FIELDS: Final = (
    _Field("minutes", range(60)),
    _Field("hours", range(24)),
    _Field("days", range(1, 32)),
    _Field("months", range(1, 13), tuple(_MONTHS.split())),
    _Field("days", range(7), tuple(_WEEKDAYS.split())),
)


@functools.lru_cache(maxsize=1024)
def translate(text: str) -> str:
    """Return the expression in cronsim's spelling. One that has this spelling already is returned unchanged."""
    if text.strip() in NICKNAMES or _is_accepted(text):
        return text
    words = re.sub(r"\s*,\s*", ",", re.sub(r"\s#.*", "", text)).replace("\N{EN DASH}", "-").split()
    if len(words) == len(_FIELDS):
        return " ".join(field.translate(word) for field, word in zip(_FIELDS, words, strict=True))
    return " ".join(words).lower() if text.lstrip().startswith("@") else " ".join(words)


def split_zone(text: str) -> tuple[str | None, str]:
    """Return the zone of a leading `CRON_TZ=` or `TZ=`, and the rest of the expression."""
    found = re.fullmatch(r"\s*(?:CRON_)?TZ=(\S+)\s+(.*)", text, re.DOTALL)
    return (found[1], found[2]) if found else (None, text)


def interval_seconds(text: str) -> int | None:
    """Return the interval of `@every 1h30m`, and None for any other kind of expression. Raises ValueError."""
    word, _, duration = " ".join(text.lower().split()).partition(" ")
    if word != "@every":
        return None
    seconds = round(sum(float(n) * _UNIT_SECONDS[unit[0]] for n, unit in re.findall(_AMOUNT, duration)), 6)
    if not re.fullmatch(f"(?:{_AMOUNT})+", duration) or seconds % 1:
        raise ValueError(f"{text!r} needs whole seconds in the units s, m, h or d, as in '@every 1h30m'")
    return int(seconds)


@functools.lru_cache(maxsize=1024)
def zone_name(text: str) -> str:
    """Return the name of a time zone as zoneinfo spells it. Raises ValueError."""
    with contextlib.suppress(KeyError, ValueError, OSError):
        return zoneinfo.ZoneInfo(text).key
    wanted = "_".join(text.lower().split())
    names = {name.lower(): name for name in sorted(zoneinfo.available_timezones())} | {"z": "UTC"}
    if wanted in names:
        return names[wanted]
    example = next((name for key, name in names.items() if key.endswith(f"/{wanted}") and wanted.isidentifier()), None)
    reason = "" if example else "; an offset or an abbreviation does not say when the clocks change"
    raise ValueError(f"{text!r} is not a time zone: name a place, such as {example or 'Europe/Berlin'!r}{reason}")


def problem(text: str, zone: str) -> str | None:
    """Return why a translated expression may not mean what its author meant, with the remedy."""
    words = NICKNAMES.get(text.strip(), text).split()
    if zone in _AMBIGUOUS_ZONES:
        return f"the time zone {zone!r} is ambiguous: {_AMBIGUOUS_ZONES[zone]}"
    if text == "@reboot":
        return "'@reboot' has no meaning in a cluster: leave `cron` out for a job that runs all the time"
    if text.startswith("@") and text.strip() not in NICKNAMES:
        return f"{text!r} is not a cron expression: write one of {', '.join(NICKNAMES)}, or '@every 5m'"
    if len(words) in (6, 7) and all(re.fullmatch(r"[\d*?][\d*?,/#L-]*|[A-Za-z]{3}([,#-].*)?", w) for w in words[5:]):
        return _extra_fields(words)
    if len(words) != len(_FIELDS):
        return f"{text!r} is not a cron expression of five fields: {FORM}"
    for field, word in zip(_FIELDS, words, strict=True):
        if re.search(r"\bH\b|~", word):
            return f"{word!r} in {text!r} asks for a random time, which is not supported: choose a number"
        if (step := max(map(int, re.findall(r"/(\d+)", word)), default=0)) > len(field.values):
            interval = f"days={step * 30}" if field.unit == "months" else f"{field.unit}={step}"
            return (
                f"{word!r} in {text!r} does not mean every {step} {field.unit}, because cron starts again after at most"
                f" {len(field.values)} {field.unit}: write every=timedelta({interval}) in place of `cron`"
            )
    return None


def _extra_fields(words: list[str]) -> str:
    """Return the message for six or seven fields, with the five fields of each possible reading."""
    readings = {"the first is the second, as in Spring and Quartz": words[1:6]} if words[0].isdecimal() else {}
    if len(words) == 6 and re.match(r"\*|\d{4}", words[5]):
        readings["the last is the year, as in Nomad and AWS"] = words[:5]
    parts = [f"{' '.join(words)!r} has {len(words)} fields, which schedulers read differently: write five"]
    for condition, fields in readings.items():
        expression = translate(" ".join(fields))
        if _is_accepted(expression):
            parts.append(f"if {condition}, write {expression!r} ({CronSim(expression, _ANY_TIME).explain()})")
    if "?" in words and any(re.match(r"[1-7]\b", word) for word in words[4:6]):
        parts.append("name the day of the week, because 1 is Monday here, but Sunday in Quartz and AWS")
    return "; ".join([*parts, "for an interval of seconds, use `every`"])


def _is_accepted(text: str) -> bool:
    try:
        CronSim(text, _ANY_TIME)
    except CronSimError:
        return False
    return True
