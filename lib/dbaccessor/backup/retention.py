"""Names the files in a backup directory and selects the expired ones, for `dbaccessor backup --keep`."""

from __future__ import annotations

import datetime
import re
from pathlib import Path
from typing import Final

from dbaccessor.backup import archive
from dbaccessor.backup.archive import BadArchive, Manifest

_NAME: Final = re.compile(r"backup-\d{8}T\d{6}\.\d{3}Z-\w+\.tar")


def file_name(began: datetime.datetime, manifest: Manifest) -> str:
    """Return the file name for a new backup. Names sort chronologically; `began` must be in UTC."""
    return f"backup-{began:%Y%m%dT%H%M%S}.{began.microsecond // 1000:03}Z-{manifest.epoch.cluster_id}.tar"


def expired(new: Path, manifest: Manifest, keep: int) -> list[Path]:
    """Return the backups to delete from the directory of `new`, leaving `keep` for its cluster. Raises OSError.

    Only backups older than `new` are considered. The new one is therefore kept even if the clock was set back, and two
    members that share the directory never delete each other's latest backup.
    """
    earlier = [path for path in new.parent.iterdir() if _NAME.fullmatch(path.name) and path.name < new.name]
    same_cluster = [path for path in earlier if _is_of_cluster(path, manifest)]
    return sorted(same_cluster, reverse=True)[keep - 1 :]


def _is_of_cluster(path: Path, manifest: Manifest) -> bool:
    if path.is_symlink() or not path.is_file():
        return False
    try:
        other_manifest, _ = archive.unpack(path, None, skims=True)
    except (BadArchive, OSError):
        return False
    return is_same_cluster(other_manifest, manifest)


def is_same_cluster(one: Manifest, other: Manifest) -> bool:
    return one.cluster_uuid == other.cluster_uuid and one.epoch.cluster_id == other.epoch.cluster_id
