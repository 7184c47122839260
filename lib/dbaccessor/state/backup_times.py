"""Stores when this machine last made a good backup of all databases, and when the next one is due.

The charm or `dbaccessor backup` writes these times, and the member reads them for its metrics.
"""

from __future__ import annotations

import datetime
import os
from pathlib import Path

import msgspec

from dbaccessor import conf
from dbaccessor.support import decoding, files

FILE_NAME = "backups.json"


class BackupTimes(msgspec.Struct, frozen=True):
    """The backup times.

    `last` is None if no backup was made here. Without a schedule, `calendar` is "" and `due` is None.
    """

    last: datetime.datetime | None = None
    due: datetime.datetime | None = None
    calendar: str = ""


def read(state_dir: Path) -> BackupTimes:
    """Return the times. If the file is missing or cannot be read, return an empty BackupTimes."""
    try:
        return decoding.from_json((state_dir / FILE_NAME).read_bytes(), BackupTimes)
    except (OSError, msgspec.DecodeError):
        return BackupTimes()


def write(state_dir: Path, times: BackupTimes) -> None:
    files.replace(state_dir / FILE_NAME, msgspec.json.encode(times))


def record_backup(state_dir: Path) -> None:
    """Record that a backup has just succeeded. When run as root, the service's user owns the file. Raises OSError."""
    times = msgspec.structs.replace(read(state_dir), last=datetime.datetime.now(datetime.UTC))
    with files.replacing(state_dir / FILE_NAME) as file:
        if os.geteuid() == 0:
            owner = (state_dir / conf.FILE_NAME).stat()
            os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        file.write(msgspec.json.encode(times))
