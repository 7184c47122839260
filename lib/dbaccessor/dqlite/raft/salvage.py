"""Chooses the files of a damaged raft log that together preserve the most entries. No I/O.

It keeps at most one snapshot, and the segments that continue it without a gap. A damaged segment can be used up to
its damage. If a snapshot contains the entries after the damage, nothing is lost. A damaged snapshot can be replaced by
an older one if the segments between the two are intact.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class Snapshot:
    name: str = ""
    term: int = 0
    index: int = 0
    damage: str = ""


@dataclass(frozen=True)
class Segment:
    """The readable part of a segment: the term of each entry, and the offset `end` just after the last entry.

    `first` and `last` are log indexes, 0 for an open segment. `torn` is true if `damage` could be a write that a kill
    interrupted. That is harmless, unless later segments have entries. `changes_members` is true if the segment's first
    entry is a membership change, as the first entry of every log is.
    """

    name: str
    first: int = 0
    last: int = 0
    terms: tuple[int, ...] = ()
    end: int = 0
    damage: str = ""
    torn: bool = False
    changes_members: bool = False

    @property
    def readable(self) -> int:
        """Return the index of the last readable entry."""
        return self.first + len(self.terms) - 1


@dataclass(frozen=True)
class Kept:
    """The files to keep: a snapshot (none if its name is empty), and the segments that continue it without a gap.

    `damage` describes all problems, or is "". `complete` is False if entries are known to be lost.
    """

    snapshot: Snapshot
    segments: tuple[Segment, ...]
    damage: str = ""
    complete: bool = True

    @property
    def term(self) -> int:
        return self.segments[-1].terms[-1] if self.segments else self.snapshot.term

    @property
    def index(self) -> int:
        return self.segments[-1].readable if self.segments else self.snapshot.index


def choose(
    snapshots: Sequence[Snapshot], closed: Sequence[Segment], opened: Sequence[Segment], closed_until: int = 0
) -> Kept:
    """Return the files to keep. `snapshots` is newest first. `closed_until` comes from `disk_log.closed_until`."""
    numbered, gap = number(snapshots, closed, opened, closed_until)
    segments = [*closed, *numbered]
    intact = [s for s in snapshots if not s.damage]
    # If several candidates end at the same index, `max` returns the first one, which has the newest snapshot.
    best = max((_follow(s, segments) for s in (*intact, Snapshot())), key=lambda candidate: candidate.index)
    known_end = max([closed_until, *(s.index for s in snapshots), *(max(s.last, s.readable) for s in segments)])
    damages = [d for d in (*(s.damage for s in snapshots), *(s.damage for s in closed), gap) if d]
    if best.index < known_end and not damages:
        next_index = min((s.first for s in segments if s.first > best.index), default=known_end + 1)
        damages.append(f"entries {best.index + 1} to {next_index - 1} are missing")
    return Kept(best.snapshot, best.segments, "; ".join(damages), best.index == known_end and not gap)


def missing(closed_until: int, before: int) -> str | None:
    """Describe the lost entries, or return None. The closed segments once ended at `before`, now at `closed_until`."""
    return f"entries {closed_until + 1} to {before} are missing" if closed_until < before else None


def number(
    snapshots: Sequence[Snapshot], closed: Sequence[Segment], opened: Sequence[Segment], closed_until: int = 0
) -> tuple[list[Segment], str]:
    """Return the usable open segments with `first` filled in, and the reason why the log breaks off there, or "".

    The open segments continue the newest closed segment. Without closed segments, they continue the newest snapshot: a
    node that receives a snapshot begins a new log after this snapshot.
    """
    newest = max((s.index for s in snapshots), default=0)
    index = closed[-1].last if closed else newest
    if gap := missing(index, closed_until):
        return [], gap
    numbered: list[Segment] = []
    for position, segment in enumerate(opened):
        if segment.terms:
            if not index and not segment.changes_members:
                return [], f"the entries before {segment.name} are missing"
            numbered.append(dataclasses.replace(segment, first=index + 1))
            index += len(segment.terms)
        if segment.damage and (not segment.torn or any(s.terms for s in opened[position + 1 :])):
            return numbered, segment.damage
    if numbered and index < newest:
        return [], f"entries between {closed[-1].name} and {numbered[0].name} are missing"
    return numbered, ""


def _follow(snapshot: Snapshot, segments: Sequence[Segment]) -> Kept:
    """Return the snapshot with the segments that continue it without a gap."""
    chain: list[Segment] = []
    index = snapshot.index
    for segment in segments:
        if segment.readable <= index or (chain and segment.first <= index):
            continue
        if segment.first > index + 1:
            break
        chain.append(segment)
        index = segment.readable
    return Kept(snapshot, tuple(chain))
