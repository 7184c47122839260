"""The file name of a backup says when it was made, of which cluster, by which unit, and whether on schedule. Pure.

So the names alone are enough to list backups, and to find those that are too old.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable
from dataclasses import dataclass

_NAME = re.compile(r"(\d{8}T\d{6}Z)-([0-9a-z]{1,8})-(\d{1,9})(-scheduled)?\.tar")
_TIME = "%Y%m%dT%H%M%SZ"


@dataclass(frozen=True)
class Name:
    """What a file name says. `cluster` is the beginning of the cluster's uuid."""

    text: str
    made: datetime.datetime
    cluster: str
    unit: int
    scheduled: bool


def new(made: datetime.datetime, cluster_uuid: str, unit: str, *, scheduled: bool) -> str:
    """Return the name of a backup that this unit makes now."""
    number = unit.rpartition("/")[2]
    return f"{made:{_TIME}}-{_begin(cluster_uuid)}-{number}{'-scheduled' if scheduled else ''}.tar"


def parse(text: str) -> Name | None:
    """Return what this file name says; None if this is not the name of a backup."""
    found = _NAME.fullmatch(text)
    if found is None:
        return None
    try:
        made = datetime.datetime.strptime(found[1], _TIME).replace(tzinfo=datetime.UTC)
    except ValueError:
        return None
    return Name(text, made, found[2], int(found[3]), found[4] is not None)


def expired(files: Iterable[str], cluster_uuid: str, keep: int, new: str) -> list[str]:
    """Return this cluster's scheduled backups to delete, so that `keep` are left with `new`. Other files never expire.

    Only backups before `new` count. So it stays although the clock was set back, and so does a later one that another
    unit has put into the same bucket.
    """
    found = [
        name for file in files if (name := parse(file)) and name.scheduled and name.cluster == _begin(cluster_uuid)
    ]
    earlier = sorted((name.text for name in found if name.text < new), reverse=True)
    return sorted(earlier[keep - 1 :])


def is_abandoned(upload: str, newest: str) -> bool:
    """Return whether an unfinished upload is that of the unit that has just made `newest`, or over a day older."""
    old = parse(upload)
    new = parse(newest)
    if old is None or new is None:
        return False
    return (old.cluster, old.unit) == (new.cluster, new.unit) or (new.made - old.made).days > 0


def _begin(cluster_uuid: str) -> str:
    return cluster_uuid.replace("-", "")[:8]
