"""Runs one query at evenly spaced times in the history, so that a user can narrow down when its result changed."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.member.history import moments
from dbaccessor.member.history.moments import Moment
from dbaccessor.member.history.replay import Replay

_STEPS: Final = 20


class Point(NamedTuple):
    """The query's first row at a time, or why it has none."""

    time: float
    result: str


def run(replay: Replay, state_dir: Path, query: str, start: float, end: float) -> Iterator[Point]:
    """Yield the results from `start` to `end`, as far as the history has these times. Raises Refused and OSError."""
    if start > end:
        raise errors.Refused("the start of the period is after its end: swap the two times")
    history = list(moments.read(state_dir))
    period = [m for m in history if m.sample.since <= end and (m.sample.since >= start or m.sample.covers(start))]
    if not period:
        raise moments.NotCovered(f"this member's history does not include that period: {moments.offer(history, start)}")
    for moment, time in _spread(period, start, end):
        try:
            with closing(archive.open_database(replay.advance(moment))) as database:
                row = database.execute(query).fetchone()
            yield Point(time, "(no rows)" if row is None else ", ".join(map(_show_value, row)))
        except (errors.NoDatabase, sqlite3.Error) as error:  # The mistake may have been to drop the table.
            yield Point(time, f"({error})")


def _spread(period: list[Moment], start: float, end: float) -> Iterator[tuple[Moment, float]]:
    """Yield the first and the last state, and some between them, each with a time that selects it."""
    last = len(period) - 1
    for position in sorted({round(step * last / _STEPS) for step in range(_STEPS + 1)}):
        moment = period[position]
        yield moment, max(start, moment.existed_at(end))


def _show_value(value: object) -> str:
    return "NULL" if value is None else f"x'{value[:40].hex()}'" if isinstance(value, bytes) else str(value)[:200]
