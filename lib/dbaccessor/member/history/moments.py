"""Finds the log index that belongs to a time, and parses and formats times for the user."""

from __future__ import annotations

import datetime
import itertools
import math
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from dbaccessor import errors
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.member.history import layout
from dbaccessor.member.history.layout import Sample
from dbaccessor.state.reading import StateReader
from dbaccessor.status import Status
from dbaccessor.support.text.times import Point


class Moment(NamedTuple):
    """A state that can be rebuilt from a snapshot in `directory`. If `is_live`, the node's own log continues it."""

    sample: Sample
    directory: Path
    snapshot: int
    is_live: bool

    def existed_at(self, requested: float) -> float:
        """Return the last time, up to `requested`, at which this state is known to have existed."""
        return min(requested, max(self.sample.since, self.sample.until))


class NotCovered(errors.Refused):
    """This member's history lacks the time. Another member's may have it."""


def read(state_dir: Path, start: float = -math.inf, end: float = math.inf) -> Iterator[Moment]:
    """Yield the states that the history can rebuild, in the order recorded. Some may be outside the period."""
    reader = StateReader(state_dir)
    identity = reader.identity()
    live_directory = None if identity is None else layout.directory_of(state_dir, identity)
    live = Listing.of(reader.data_dir)  # This comes first, because a segment is linked before the node deletes it.
    for log in layout.logs(state_dir):
        is_live = log.directory == live_directory
        reaches = _find_reaches(log, live if is_live else None)
        for sample in (sample for number in log.sample_numbers for sample in log.samples(number, start, end)):
            snapshot = next((first for first, last in reaches if first <= sample.log_index <= last), None)
            if snapshot is not None:
                yield Moment(sample, log.directory, snapshot, is_live)


def rewind(state_dir: Path, moment: Moment, index: int) -> Moment | None:
    """Return the state after an earlier entry of the same log, or None if the history doesn't have it."""
    live = Listing.of(StateReader(state_dir).data_dir) if moment.is_live else None
    for first, last in _find_reaches(layout.Log.of(moment.directory), live):
        if first <= index <= min(last, moment.sample.log_index):
            return moment._replace(sample=moment.sample._replace(log_index=index), snapshot=first)
    return None


def _find_reaches(log: layout.Log, live: Listing | None) -> list[tuple[int, float]]:
    """Return each snapshot's index, newest first, with the last index that can be rebuilt from it."""
    ends = {snapshot: log.end_after(snapshot) for snapshot in reversed(log.snapshots)}
    return [(first, math.inf if live and layout.continues(live, last) else last) for first, last in ends.items()]


def choose(state_dir: Path, requested: float) -> Moment:
    """Return the newest state that existed within a second before `requested`. Raises Refused, or NotCovered."""
    if requested > time.time():
        raise errors.Refused(f"{show(requested)} is in the future: check the date and the time zone")
    matches = [moment for moment in read(state_dir, requested, requested) if moment.sample.covers(requested)]
    if not matches:
        raise NotCovered(f"this member's history does not include {show(requested)}: {offer(state_dir, requested)}")
    if any(max(a.sample.since, a.sample.until) > b.sample.since for a, b in itertools.pairwise(matches)):
        raise NotCovered(f"{show(requested)} occurred twice on this member, whose clock was set back")
    return matches[-1]


def offer(state_dir: Path, requested: float) -> str:
    """Describe the nearest times that the history has."""
    before, after = -math.inf, math.inf
    for moment in read(state_dir):
        if moment.sample.since < requested:
            before = max(before, moment.existed_at(requested))
        else:
            after = min(after, moment.sample.since)
    if math.isinf(before):
        return "it is empty" if math.isinf(after) else f"it begins at {show(after)}"
    if math.isinf(after):
        return f"it ends at {show(before)}"
    return f"the nearest times that it has are {show(before)} and {show(after)}"


def with_advice(error: NotCovered, status: Status, requested: float) -> NotCovered:
    """Return the error with the reason for an empty history, and the members whose history begins early enough."""
    reason = f", because {status.history.reason}" if status.history.reason else ""
    names = [
        member.unit or f"member {member.controller_id}"
        for member in (status.cluster.members if status.cluster is not None else ())
        if member.history_since
        and not member.here
        and datetime.datetime.fromisoformat(member.history_since).timestamp() <= requested
    ]
    return NotCovered(
        f"{error}{reason}" + (f"; try {' or '.join(names)}, whose history begins before that time" if names else "")
    )


def show(unix_time: float, zone: datetime.tzinfo | None = None) -> str:
    """Format a time, by default in the user's zone. It is rounded up, so that it selects the same state again."""
    milliseconds = math.ceil(round(unix_time * 1000, 3))
    moment = datetime.datetime.fromtimestamp(milliseconds / 1000, datetime.UTC).astimezone(zone)
    return moment.isoformat(timespec="milliseconds" if moment.microsecond else "seconds")


def show_point(point: Point) -> str:
    return show(point.time) + (f"#{point.log_index}" if point.log_index else "")
