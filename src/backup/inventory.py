"""Defines what counts as a backup on a unit, and shares each unit's list over the peer relation.

Listing, fetching and handing over backups all start from `local`.
"""

from __future__ import annotations

import contextlib
import datetime
import os
from collections.abc import Mapping
from pathlib import Path

import msgspec
import ops

import db_cluster
import hook_facts
import paths
from backup import due_times, last_backup, names
from dbaccessor.support.sanitize import plain

# Every hook of every unit reads the lists.
_MAX_PUBLISHED = 300
_LIST_KEY = "backups"
_TIME_KEY = "last-backup"


class Backup(msgspec.Struct, frozen=True, array_like=True):
    """A backup on some unit. `made` comes from the name if the charm chose it, and otherwise from the file's time."""

    file: str
    made: datetime.datetime
    size: int


def local() -> dict[Path, Backup]:
    """Return the backups on this unit, under any name. Manual ones come first, and then newer ones.

    Every file in the backup directory counts, except the hidden work files and the result of the last backup.
    """
    backups = {}
    for path in paths.BACKUPS.glob("[!.]*"):
        with contextlib.suppress(FileNotFoundError):  # A scheduled backup may be deleting expired ones.
            if path.name != last_backup.FILE_NAME and path.is_file():
                backups[path] = _describe(path.name, path.stat())
    return dict(sorted(backups.items(), key=lambda item: _rank(item[1]), reverse=True))


def _describe(file: str, stat: os.stat_result) -> Backup:
    name = names.parse(file)
    made = name.made if name else datetime.datetime.fromtimestamp(int(stat.st_mtime), datetime.UTC)
    return Backup(file if file.isprintable() else plain(file), made, stat.st_size)


def _rank(backup: Backup) -> tuple[bool, datetime.datetime, str]:
    name = names.parse(backup.file)
    return name is None or not name.scheduled, backup.made, backup.file


def publish(charm: ops.CharmBase) -> None:
    """Publish this unit's backups, and adopt the time of the cluster's last backup for the metrics. Raises OSError."""
    if (relation := charm.model.get_relation(db_cluster.ENDPOINT)) is None:
        return
    backups = list(local().values())[:_MAX_PUBLISHED]
    peer_times = (_parse_time(relation.data[unit].get(_TIME_KEY, "")) for unit in relation.units)
    last = due_times.adopt_last(filter(None, peer_times))
    values = {
        _LIST_KEY: msgspec.json.encode(backups).decode() if backups else "",
        _TIME_KEY: last.isoformat() if last else "",
    }
    db_cluster.write(relation.data[charm.unit], values)


def of_all_units(charm: ops.CharmBase) -> Mapping[str, list[Backup]]:
    """Return each unit's backups. Those of other units are as of their last hook."""
    backups = {charm.unit.name: list(local().values())}
    if (relation := charm.model.get_relation(db_cluster.ENDPOINT)) is not None:
        existing = hook_facts.peers(relation, charm.unit, hook_facts.goal_state())
        for unit in relation.units:
            if unit.name in existing:
                with contextlib.suppress(msgspec.DecodeError):
                    backups[unit.name] = msgspec.json.decode(relation.data[unit].get(_LIST_KEY, ""), type=list[Backup])
    return backups


def _parse_time(text: str) -> datetime.datetime | None:
    try:
        return datetime.datetime.fromisoformat(text).astimezone(datetime.UTC)
    except ValueError:
        return None
