"""What the charm and controllerd agree on for restoring a job's database."""

from __future__ import annotations

import datetime
import re
import secrets
from pathlib import Path
from typing import Final

import msgspec

PREFIX: Final = "job-"


class Restored(msgspec.Struct, frozen=True):
    """The job that a restore has paused. `model` is a model's name, or "". `made` is the backup's time, or ""."""

    job: str
    model: str
    made: str


def name_old_copy(database: str) -> str:
    """Return a new name for the SQLite file that keeps the content which a restore replaces."""
    return f"{database}-{datetime.datetime.now(datetime.UTC):%Y%m%dT%H%M%SZ}-{secrets.token_hex(2)}.sqlite"


def is_old_copy(file: Path, database: str) -> bool:
    """Return whether the file's name is from `name_old_copy`. A leaving unit's files get a prefix."""
    return re.fullmatch(rf"(.+-)?{re.escape(database)}-\d{{8}}T\d{{6}}Z-[0-9a-f]{{4}}\.sqlite", file.name) is not None
