"""Runs one query at evenly spaced points in the history, so that a user can narrow down when its result changed."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.member.history import moments
from dbaccessor.member.history.moments import Moment
from dbaccessor.member.history.replay import Replay
from dbaccessor.support.text.times import Point

_STEPS: Final = 20


def run(replay: Replay, state_dir: Path, query: str, start: Point, end: Point) -> Iterator[tuple[Point, str]]:
    """Yield points from `start` to `end`, each with the query's first row or error. Raises Refused and OSError."""
    has_succeeded = False
    problem = ""
    for point, moment in spread(state_dir, start, end):
        try:
            with closing(archive.open_database(replay.advance(moment))) as database:
                row = database.execute(query).fetchone()
        except (errors.NoDatabase, sqlite3.Error) as error:  # The mistake may have been to drop the table.
            problem = str(error)
            yield point, f"({problem})"
        else:
            has_succeeded = True
            yield point, "(no rows)" if row is None else ", ".join(map(_show_value, row))
    if not has_succeeded:
        raise errors.Refused(f"the query failed at every time: {problem}")


def spread(state_dir: Path, start: Point, end: Point) -> list[tuple[Point, Moment]]:
    """Return the period's first and last state, and some in between. In a short period, those are single commits."""
    count = sum(1 for _ in _read_period(state_dir, start.time, end.time))
    positions = _spread_numbers(0, count - 1)
    chosen = [moment for n, moment in enumerate(_read_period(state_dir, start.time, end.time)) if n in positions]
    if not chosen:
        offer = moments.offer(state_dir, start.time)
        raise moments.NotCovered(f"this member's history does not include that period: {offer}")
    first_index = start.log_index or chosen[0].sample.log_index
    last_index = end.log_index or chosen[-1].sample.log_index
    is_one_log = len({moment.directory for moment in chosen}) == 1
    if start.time > end.time or (is_one_log and first_index > last_index):
        raise errors.Refused("the start of the period is after its end: swap the two times")
    points = [(Point(max(start.time, moment.existed_at(end.time))), moment) for moment in chosen]
    if count > _STEPS or not is_one_log:
        return points
    commits = []
    for index in sorted(_spread_numbers(first_index, last_index)):
        point, moment = next((pair for pair in points if pair[1].sample.log_index >= index), points[-1])
        if index == moment.sample.log_index:
            commits.append((point, moment))
        elif (earlier := moments.rewind(state_dir, moment, index)) is not None:
            commits.append((Point(moment.sample.since, index), earlier))
    return commits


def _spread_numbers(first: int, last: int) -> set[int]:
    return {first + round(step * (last - first) / _STEPS) for step in range(_STEPS + 1)}


def _read_period(state_dir: Path, start: float, end: float) -> Iterator[Moment]:
    """Yield the state at `start`, and those that follow until `end`."""
    at_start = []
    for moment in moments.read(state_dir, start, end):
        if moment.sample.covers(start):
            at_start = [moment]
        elif start <= moment.sample.since <= end:
            yield from (*at_start, moment)
            at_start = []
    yield from at_start


def _show_value(value: object) -> str:
    return "NULL" if value is None else f"x'{value[:40].hex()}'" if isinstance(value, bytes) else str(value)[:200]
