"""Functions on dates, times and durations as Django stores them: strings without a time zone, and microseconds.

Each function returns None for a value that is not a date or time. `zone` is the time zone of the result, and
`stored_zone` is that of the stored value. Both are None if the site does not use time zones.
"""

from __future__ import annotations

import functools
import operator
import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from typing import Final
from zoneinfo import ZoneInfo

_MAX_TEXT_LENGTH: Final = 64
_CLOCK: Final = r"(\d+):(\d+):(\d+)(?:\.(\d*))?"
_TIME: Final = re.compile(_CLOCK)
# Django ignores an offset at the end.
_MOMENT: Final = re.compile(rf"(\d+)-(\d+)-(\d+)(?:\s+{_CLOCK}(?:[+-]\S*)?\s*)?")
# What Django itself stores. Every Python's `fromisoformat` reads this as the slower, general code would.
_STORED_MOMENT: Final = re.compile(r"\d\d\d\d-\d\d-\d\d(?: (?!24)\d\d:\d\d:\d\d(?:\.\d\d\d\d\d\d|)|)", re.ASCII)
_DATE_LENGTH: Final = len("2000-01-01")
_ZONE: Final = re.compile(r"[\w+/-]{1,64}", re.ASCII)
_ZONE_WITH_OFFSET: Final = re.compile(r"(.{0,64})([+-])(\d\d|\d\d?:\d\d?)")
_MICROSECOND: Final = timedelta(microseconds=1)


class _Choices[T](dict[str, T]):
    """The valid values of a function's first argument."""

    def __missing__(self, name: object) -> T:
        raise ValueError(f"the first argument must be one of {', '.join(self)}")


_PARTS: Final[_Choices[Callable[[datetime], int]]] = _Choices(
    year=operator.attrgetter("year"),
    iso_year=lambda moment: moment.isocalendar().year,
    quarter=lambda moment: (moment.month + 2) // 3,
    month=operator.attrgetter("month"),
    week=lambda moment: moment.isocalendar().week,
    week_day=lambda moment: moment.isoweekday() % 7 + 1,  # Sunday is 1.
    iso_week_day=lambda moment: moment.isoweekday(),
    day=operator.attrgetter("day"),
    hour=operator.attrgetter("hour"),
    minute=operator.attrgetter("minute"),
    second=operator.attrgetter("second"),
    microsecond=operator.attrgetter("microsecond"),
)
_FIRST_DAYS: Final[_Choices[Callable[[date], date]]] = _Choices(
    year=lambda day: date(day.year, 1, 1),
    quarter=lambda day: date(day.year, (day.month - 1) // 3 * 3 + 1, 1),
    month=lambda day: date(day.year, day.month, 1),
    week=lambda day: day - timedelta(day.weekday()),
    day=lambda day: day,
)
_FIRST_TIMES: Final[_Choices[Callable[[datetime], time]]] = _Choices(
    hour=lambda moment: time(moment.hour),
    minute=lambda moment: time(moment.hour, moment.minute),
    second=lambda moment: time(moment.hour, moment.minute, moment.second),
)
_SUMS: Final = {"+": operator.add, "-": operator.sub}
_PRODUCTS: Final = _Choices({"*": operator.mul, "/": operator.truediv})


def extract(part: str, value: object, zone: str | None = None, stored_zone: str | None = None) -> int | None:
    moment = _local_moment(value, zone, stored_zone)
    return None if moment is None else _PARTS[part](moment)


def extract_from_time(part: str, value: object) -> int | None:
    moment = _time_of_day(value)
    return None if moment is None else _PARTS[part](moment)


def truncate(unit: str, value: object, zone: str | None, stored_zone: str | None) -> str | None:
    """Return the date and time at which the value's `unit` begins."""
    if (moment := _local_moment(value, zone, stored_zone)) is None:
        return None
    if unit in _FIRST_TIMES:
        return f"{moment.date().isoformat()} {_FIRST_TIMES[unit](moment).isoformat()}"
    return f"{_FIRST_DAYS[unit](moment.date()).isoformat()} 00:00:00"


def truncate_to_date(unit: str, value: object, zone: str | None, stored_zone: str | None) -> str | None:
    moment = _local_moment(value, zone, stored_zone)
    return None if moment is None else _FIRST_DAYS[unit](moment.date()).isoformat()


def truncate_to_time(unit: str, value: object, zone: str | None, stored_zone: str | None) -> str | None:
    moment = _local_moment(value, zone, stored_zone) or _time_of_day(value)
    return None if moment is None else _FIRST_TIMES[unit](moment).isoformat()


def to_date(value: object, zone: str | None, stored_zone: str | None) -> str | None:
    moment = _local_moment(value, zone, stored_zone)
    return None if moment is None else moment.date().isoformat()


def to_time(value: object, zone: str | None, stored_zone: str | None) -> str | None:
    moment = _local_moment(value, zone, stored_zone)
    return None if moment is None else moment.time().isoformat()


def subtract_moments(left: object, right: object) -> int | None:
    return _microseconds_between(_local_moment(left), _local_moment(right))


def subtract_times(left: object, right: object) -> int | None:
    return _microseconds_between(_time_of_day(left), _time_of_day(right))


def combine(sign: str | None, left: object, right: object) -> object:
    """Add or subtract dates and durations, or multiply or divide numbers."""
    if sign is None or left is None or right is None:
        return None
    sign = sign.strip()
    if sign in _SUMS:
        terms = _term(left), _term(right)
        return None if None in terms else str(_SUMS[sign](*terms))
    # Python would repeat a string, to any length.
    if not isinstance(left, int | float) or not isinstance(right, int | float):
        raise TypeError("only numbers and durations can be multiplied or divided")
    return _PRODUCTS[sign](left, right)


def _term(value: object) -> timedelta | date | None:
    return value * _MICROSECOND if isinstance(value, int) else _parse(value)


def _microseconds_between(later: datetime | None, earlier: datetime | None) -> int | None:
    return None if later is None or earlier is None else (later - earlier) // _MICROSECOND


def _local_moment(value: object, zone: str | None = None, stored_zone: str | None = None) -> datetime | None:
    """Convert the stored value to local time in `zone`. A date means its midnight, in every zone."""
    moment = _parse(value)
    if not isinstance(moment, datetime):
        return None if moment is None else datetime.combine(moment, time())
    if zone is None or zone == stored_zone:
        return moment
    offset, source, target = _find_conversion(zone, stored_zone or "UTC")
    if offset:
        moment += offset
    return datetime.combine(moment, moment.time(), source).astimezone(target)  # `replace` is much slower.


@functools.lru_cache(128)
def _find_conversion(zone: str, stored_zone: str) -> tuple[timedelta, ZoneInfo, ZoneInfo]:
    """Return the offset at the end of a name such as UTC+03:00, and the zones to convert from and to."""
    shift = timedelta()
    if with_offset := _ZONE_WITH_OFFSET.fullmatch(zone):
        zone, sign, offset = with_offset.groups()
        hours, _, minutes = offset.partition(":")
        shift = _SUMS[sign](shift, timedelta(hours=int(hours), minutes=int(minutes or 0)))
    return shift, _find_zone(stored_zone), _find_zone(zone or stored_zone)


def _find_zone(name: str) -> ZoneInfo:
    if not _ZONE.fullmatch(name):
        raise ValueError(f"{name[:_MAX_TEXT_LENGTH]!r} is not a valid time zone name")
    return ZoneInfo(name)


def _parse(value: object) -> date | None:
    """Return a datetime, or a date if the text has no time."""
    try:
        if isinstance(value, str) and _STORED_MOMENT.fullmatch(value):
            return date.fromisoformat(value) if len(value) == _DATE_LENGTH else datetime.fromisoformat(value)
        if (fields := _fields(_MOMENT, value)) is None:
            return None
        year, month, day, hour, *rest = fields
        parsed = date(int(year), int(month), int(day))
        return parsed if not hour else datetime.combine(parsed, _clock(hour, *rest))
    except (ValueError, OverflowError):
        return None


def _time_of_day(value: object) -> datetime | None:
    """Return the time as a datetime on a fixed, arbitrary day."""
    if (fields := _fields(_TIME, value)) is None:
        return None
    try:
        return datetime.combine(date.min, _clock(*fields))
    except (ValueError, OverflowError):
        return None


def _fields(pattern: re.Pattern[str], value: object) -> tuple[str, ...] | None:
    if not isinstance(value, str) or len(value) > _MAX_TEXT_LENGTH:
        return None
    match = pattern.fullmatch(value)
    return None if match is None else match.groups("")


def _clock(hour: str, minute: str, second: str, fraction: str) -> time:
    return time(int(hour), int(minute), int(second), int(fraction[:6].ljust(6, "0")))
