"""Describes a program's time zone to the leader, which uses it for the modifiers 'localtime' and 'utc'.

A zone is encoded as its offsets from UTC, because the leader's host may have other time zone files, or none. SQLite
asks only about the years 1970 to 2038, and maps all others into this range. engine/src/time_zone.c reads the encoding.
"""

from __future__ import annotations

import bisect
import contextlib
import struct
import time
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

MAX_BYTES: Final = 16 << 10
# The Unix time at which an offset begins to apply, and the offset in seconds.
_PERIOD: Final = struct.Struct("<qq")
_END: Final = 2**31
# Since 1970, every offset in the IANA database has lasted longer than this.
_STEP_SECONDS: Final = 4 * 86400
_RECENT_TIME: Final = 1_750_000_000

_callers_zone: Final[ContextVar[bytes]] = ContextVar("callers_zone", default=b"")
_own_zone: tuple[object, int, bytes] = (None, 0, b"")


def current() -> bytes:
    """Return the zone for a statement that is sent now: that of `on_behalf_of`, or else this process's."""
    return _callers_zone.get() or _of_this_process()


@contextlib.contextmanager
def on_behalf_of(zone: bytes) -> Iterator[None]:
    """Run this task's statements in the zone of another process. An empty `zone` stands for this process's."""
    token = _callers_zone.set(zone)
    try:
        yield
    finally:
        _callers_zone.reset(token)


def _of_this_process() -> bytes:
    global _own_zone
    # `time.tzset` creates a new `tzname`. The C library also reloads the zone on its own, for example in `mktime`.
    names = time.tzname
    offset = _offset_at(_RECENT_TIME)
    known_names, known_offset, zone = _own_zone
    if names is not known_names or offset != known_offset:
        zone = b"".join(_PERIOD.pack(start, _offset_at(start)) for start in _period_starts())
        _own_zone = names, offset, zone
    return zone


def _period_starts() -> Iterator[int]:
    yield 0
    offset = _offset_at(0)
    for moment in range(_STEP_SECONDS, _END, _STEP_SECONDS):
        if (next_offset := _offset_at(moment)) != offset:
            yield _find_change(moment - _STEP_SECONDS, moment)
            offset = next_offset


def _find_change(start: int, end: int) -> int:
    """Return the first time after `start` that has another offset. The offset at `end` must be different."""
    offset = _offset_at(start)
    return start + bisect.bisect_left(range(start, end), True, key=lambda moment: _offset_at(moment) != offset)


def _offset_at(moment: int) -> int:
    return time.localtime(moment).tm_gmtoff
