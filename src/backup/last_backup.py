"""Stores the result of this unit's last backup, which the unit's status shows.

Only the unit whose node is the database leader makes the scheduled backup. At the same time, the other units delete
their own last result, so that it disappears from their status (`backup.scheduled`).
"""

from __future__ import annotations

import contextlib
import datetime

import msgspec

import paths
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.support import files

FILE_NAME = "last.json"
# Stored when a backup begins, because a power cut leaves no time to store a failure.
# This is a stored value, not a message. The status shows `Code.BACKUP_UNFINISHED` for it.
UNFINISHED = "it has not finished"


class LastBackup(msgspec.Struct, frozen=True):
    """The time and result of this unit's last backup attempt. `problem` is the error, or "" on success."""

    at: datetime.datetime
    problem: str = ""

    @property
    def note(self) -> Problem:
        """The note for the unit's status."""
        when = f"{self.at:%Y-%m-%d %H:%M} UTC"
        if self.problem == UNFINISHED:
            return Code.BACKUP_UNFINISHED(time=when)
        return Code.BACKUP_FAILED(time=when, detail=self.problem) if self.problem else Code.LAST_BACKUP(time=when)


def remember(problem: str = "") -> None:
    """Record the result of a backup. Write errors are ignored, because the unit status reports a full disk anyway."""
    now = datetime.datetime.now(datetime.UTC)
    with contextlib.suppress(OSError):
        paths.BACKUPS.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(paths.BACKUPS / FILE_NAME, msgspec.json.encode(LastBackup(now, problem)))


def forget() -> None:
    (paths.BACKUPS / FILE_NAME).unlink(missing_ok=True)


def failure_note() -> Problem | None:
    """Return the note for the unit status if the last backup has failed or not finished."""
    result = _read()
    return result.note if result is not None and result.problem else None


def success_note() -> Problem | None:
    """Return the note for the unit status if the last backup has succeeded."""
    result = _read()
    return result.note if result is not None and not result.problem else None


def _read() -> LastBackup | None:
    try:
        return msgspec.json.decode((paths.BACKUPS / FILE_NAME).read_bytes(), type=LastBackup)
    except (OSError, msgspec.DecodeError):
        return None
