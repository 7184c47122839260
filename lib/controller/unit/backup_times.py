"""Stores when this machine last made a good backup of all databases, and when the next one is due.

The charm writes these times, and controllerd reads them for its metrics.
"""

from __future__ import annotations

import datetime
from pathlib import Path

import msgspec

from dbaccessor.support import decoding, files

FILE_NAME = "backups.json"


class BackupTimes(msgspec.Struct, frozen=True):
    """`last` is None if no backup was made here. Without a schedule, `calendar` is "" and `due` is None."""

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
