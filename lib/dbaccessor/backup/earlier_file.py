"""Protects the file that a new backup would replace, unless that file is an earlier backup of the same cluster."""

from __future__ import annotations

import errno
import itertools
import logging
from pathlib import Path

from dbaccessor.backup import archive, file_kinds, retention
from dbaccessor.backup.archive import BadArchive, Manifest

log = logging.getLogger(__name__)


def refuse_database(file: Path) -> None:
    """Raise FileExistsError if `file` is a SQLite database."""
    if file.is_file() and file_kinds.is_sqlite(file):
        raise FileExistsError(
            errno.EEXIST, "this file is a SQLite database; choose a different file for the backup", str(file)
        )


def keep_if_of_another_cluster(file: Path, new: Manifest) -> None:
    """Rename `file` if it is a backup of another cluster. Raises OSError.

    A member that has lost its state directory bootstraps an empty cluster, and its next scheduled backup must not
    overwrite the last good one. The new backup is still allowed, because the new cluster may be intentional.
    """
    if not file.is_file():
        return
    try:
        earlier, _ = archive.unpack(file, None, skims=True)
    except BadArchive:
        return
    if retention.is_same_cluster(earlier, new):
        return
    names = (file.with_name(f"{file.name}.{number}") for number in itertools.count(1))
    renamed_path = file.rename(next(name for name in names if not name.exists()))
    log.warning("%s was a backup of another cluster, so it has been kept as %s", file, renamed_path)
