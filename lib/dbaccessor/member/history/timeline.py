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
    last = sum(1 for _ in _read_period(state_dir, start, end)) - 1
    if last < 0:
        offer = moments.offer(state_dir, start)
        raise moments.NotCovered(f"this member's history does not include that period: {offer}")
    positions = {round(step * last / _STEPS) for step in range(_STEPS + 1)}
    chosen = [moment for n, moment in enumerate(_read_period(state_dir, start, end)) if n in positions]
    for moment in chosen:
        time = max(start, moment.existed_at(end))
        try:
            with closing(archive.open_database(replay.advance(moment))) as database:
                row = database.execute(query).fetchone()
            yield Point(time, "(no rows)" if row is None else ", ".join(map(_show_value, row)))
        except (errors.NoDatabase, sqlite3.Error) as error:  # The mistake may have been to drop the table.
            yield Point(time, f"({error})")


def _read_period(state_dir: Path, start: float, end: float) -> Iterator[Moment]:
    for moment in moments.read(state_dir, start, end):
        if moment.sample.covers(start) or start <= moment.sample.since <= end:
            yield moment


def _show_value(value: object) -> str:
    return "NULL" if value is None else f"x'{value[:40].hex()}'" if isinstance(value, bytes) else str(value)[:200]
