"""Recognizes cron expressions that are wrong or easy to misread, and tells the operator what to write instead."""

from __future__ import annotations

import re
from typing import Final

from controller.jobs import cron

FORM: Final = "write minute, hour, day of month, month and day of week, as in '30 3 * * *'"

_AMBIGUOUS_ZONES: Final = {
    "EST": "it has no daylight saving time; write 'America/New_York', or 'Etc/GMT+5' for UTC-5 all year",
    "MST": "it has no daylight saving time; write 'America/Denver', or 'America/Phoenix' for UTC-7 all year",
    "localtime": "it may differ between controllers; use a location, such as 'Europe/Berlin'",
}
# Distinguishes a sixth or seventh field from the command that follows the five fields in a crontab line.
_LOOKS_LIKE_A_FIELD: Final = re.compile(r"[\d*?][\d*?,/#L-]*|[A-Za-z]{3}([,#-].*)?")
_RANDOM_TIME: Final = re.compile(r"\bH\b|~")  # Jenkins writes H, and OpenBSD writes ~.


def problem(text: str, zone: str) -> str | None:
    """Return why an expression may not mean what its author intended, with a remedy, or None if it looks fine.

    `text` and `zone` must have been translated by `cron`.
    """
    if zone in _AMBIGUOUS_ZONES:
        return f"the time zone {zone!r} is ambiguous: {_AMBIGUOUS_ZONES[zone]}"
    if text == "@reboot":
        return "'@reboot' has no meaning in a cluster: omit `cron` for a job that runs continuously"
    if text.startswith("@") and text.strip() not in cron.NICKNAMES:
        return f"{text!r} is not a cron expression: write one of {', '.join(cron.NICKNAMES)}, or '@every 5m'"
    words = cron.NICKNAMES.get(text.strip(), text).split()
    if len(words) in (6, 7) and all(_LOOKS_LIKE_A_FIELD.fullmatch(word) for word in words[5:]):
        return _explain_extra_fields(words)
    if len(words) != len(cron.FIELDS):
        return f"{text!r} is not a five-field cron expression: {FORM}"
    for field, word in zip(cron.FIELDS, words, strict=True):
        if (field_problem := _field_problem(field, word)) is not None:
            return f"{word!r} in {text!r} {field_problem}"
    return None


def _field_problem(field: cron.Field, word: str) -> str | None:
    """Return what is wrong with one field, as the end of a sentence that names the field."""
    if _RANDOM_TIME.search(word):
        return "asks for a random time, which is not supported: choose a number"
    steps = [int(step) for step in re.findall(r"/(\d+)", word)]
    step = max(steps, default=0)
    if step <= len(field.values):
        return None
    interval = f"days={step * 30}" if field.unit == "months" else f"{field.unit}={step}"
    return (
        f"does not mean every {step} {field.unit}, because cron wraps around after at most {len(field.values)} "
        f"{field.unit}: use every=timedelta({interval}) instead of `cron`"
    )


def _explain_extra_fields(words: list[str]) -> str:
    """Return the message for an expression with six or seven fields, with a five-field form for each reading."""
    readings = {}
    if words[0].isdecimal():
        readings["the first field is seconds, as in Spring and Quartz"] = words[1:6]
    if len(words) == 6 and re.match(r"\*|\d{4}", words[5]):
        readings["the last field is the year, as in Nomad and AWS"] = words[:5]
    sentences = [f"{' '.join(words)!r} has {len(words)} fields, which schedulers interpret differently: use five"]
    for condition, fields in readings.items():
        expression = cron.translate(" ".join(fields))
        if cron.is_accepted(expression):
            sentences.append(f"if {condition}, write {expression!r} ({cron.explain(expression)})")
    has_numbered_weekday = any(re.match(r"[1-7]\b", word) for word in words[4:6])
    if "?" in words and has_numbered_weekday:
        sentences.append("name the day of the week, because 1 is Monday here, but Sunday in Quartz and AWS")
    sentences.append("for an interval of seconds, use `every`")
    return "; ".join(sentences)
