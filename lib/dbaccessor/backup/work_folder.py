"""The folder in which a backup or an export is prepared, beside its target.

Its process holds a lock in it. So the next command can tell a killed command's folder from one that is in use.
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
    """Delete the abandoned work folders in `parent`, and yield a new one until the block ends. Raises Refused."""
    for old in parent.glob(f"{_PREFIX}*"):
        if _is_abandoned(old):
            shutil.rmtree(old, ignore_errors=True)
    try:
        folder = tempfile.TemporaryDirectory(prefix=_PREFIX, dir=parent)
    except OSError as error:
        raise errors.Refused(f"this user cannot create files in {parent}: {error.strerror}") from error
    with folder as name, Path(name, "unlocked").open("wb") as lock:
        with contextlib.suppress(OSError):  # On a file system without locks, the folder never counts as abandoned.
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
