"""Parses a point in time that a user has typed."""

from __future__ import annotations

import datetime
import re
from typing import NamedTuple

from dbaccessor.support.text import spelling


class BadTime(ValueError):
    """The text does not identify one point in time. The message gives an example that does."""


class Point(NamedTuple):
    """A point in the data history: a Unix time, and optionally an entry of the Raft log that was committed by then."""

    time: float
    log_index: int = 0


def parse_point(text: str, *, needs_zone: bool = False) -> Point:
    """Parse TIME or TIME#INDEX, as `timeline` prints them. Raises BadTime."""
    if match := re.fullmatch(r"(.*)#([1-9][0-9]{0,18})", spelling.clean(text)):
        return Point(parse(match[1], needs_zone=needs_zone), int(match[2]))
    return Point(parse(text, needs_zone=needs_zone))


def parse(text: str, *, needs_zone: bool = False) -> float:
    """Return the Unix time for an ISO 8601 date and time. Without a zone, it is local time. Raises BadTime."""
    text = spelling.clean(text)
    example = datetime.datetime.now(datetime.UTC).astimezone().isoformat(timespec="seconds")
    incomplete = BadTime(f"{text[:80]!r} is not a date with a time of day: write it like {example}")
    try:
        moment = datetime.datetime.fromisoformat(re.sub(r" ?UTC$", "Z", text.upper()))
        candidates = {moment.replace(fold=fold).timestamp() for fold in (0, 1)}
    except (ValueError, OverflowError):
        raise incomplete from None
    if len(text) <= len("2000-01-01"):
        raise incomplete
    if moment.tzinfo is None and needs_zone:
        raise BadTime(f"{text} has no time zone, and yours is unknown here: write it like {example}")
    if len(candidates) > 1:
        raise BadTime(f"{text} is ambiguous because the clocks changed then: add the offset, as in {example}")
    return candidates.pop()
