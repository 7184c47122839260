"""Builds and parses backup file names. Pure.

A name encodes the creation time, the cluster, the unit, and whether the backup was scheduled, so backups can be listed
and expired without being opened.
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
    """A parsed backup file name. `cluster` is a prefix of the cluster UUID."""

    text: str
    made: datetime.datetime
    cluster: str
    unit: int
    scheduled: bool


def new(made: datetime.datetime, cluster_uuid: str, unit: str, *, scheduled: bool) -> str:
    """Return the file name for a new backup."""
    number = unit.rpartition("/")[2]
    return f"{made:{_TIME}}-{_uuid_prefix(cluster_uuid)}-{number}{'-scheduled' if scheduled else ''}.tar"


def parse(text: str) -> Name | None:
    """Parse a backup file name. Return None if it is not one."""
    match = _NAME.fullmatch(text)
    if match is None:
        return None
    try:
        created_at = datetime.datetime.strptime(match[1], _TIME).replace(tzinfo=datetime.UTC)
    except ValueError:
        return None
    return Name(text, created_at, match[2], int(match[3]), match[4] is not None)


def expired(files: Iterable[str], cluster_uuid: str, keep: int, new: str) -> list[str]:
    """Return this cluster's scheduled backups to delete so that `keep` remain, including `new`.

    Other files never expire. Only backups older than `new` are considered, so `new` is kept even if the clock was set
    back, as is any later backup that another unit has put in the same bucket.
    """
    scheduled = [
        name
        for file in files
        if (name := parse(file)) and name.scheduled and name.cluster == _uuid_prefix(cluster_uuid)
    ]
    earlier = sorted((name.text for name in scheduled if name.text < new), reverse=True)
    return sorted(earlier[keep - 1 :])


def is_abandoned(upload: str, newest: str) -> bool:
    """Return whether an unfinished upload is from the same unit as `newest`, or is at least a day older."""
    old = parse(upload)
    new = parse(newest)
    if old is None or new is None:
        return False
    return (old.cluster, old.unit) == (new.cluster, new.unit) or (new.made - old.made).days > 0


def _uuid_prefix(cluster_uuid: str) -> str:
    return cluster_uuid.replace("-", "")[:8]
