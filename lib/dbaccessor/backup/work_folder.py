"""Provides the temporary directory in which a backup or export is prepared, next to its destination.

The process holds a lock in it, so that the next command can tell a directory that a killed command left behind from one
that is in use.
"""

from __future__ import annotations

import contextlib
import fcntl
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor import errors

_PREFIX: Final = ".partial-"
_LOCK: Final = "dbaccessor-work.lock"


@contextlib.contextmanager
def inside(parent: Path) -> Iterator[Path]:
    """Delete abandoned work directories in `parent`, and yield a new one until the block ends. Raises Refused."""
    for old in parent.glob(f"{_PREFIX}*"):
        if _is_abandoned(old):
            shutil.rmtree(old, ignore_errors=True)
    try:
        folder = tempfile.TemporaryDirectory(prefix=_PREFIX, dir=parent)
    except OSError as error:
        raise errors.Refused(f"this user cannot create files in {parent}: {error.strerror}") from error
    with folder as name, Path(name, "unlocked").open("wb") as lock:
        with contextlib.suppress(OSError):  # On a file system without locks, the directory is never seen as abandoned.
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            Path(lock.name).rename(Path(name, _LOCK))
        yield Path(name)


def _is_abandoned(folder: Path) -> bool:
    try:
        with (folder / _LOCK).open("r+b") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True
