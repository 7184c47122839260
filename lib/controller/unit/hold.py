"""The hold: a file in the state directory that keeps the unit's service stopped."""

from __future__ import annotations

import contextlib
from pathlib import Path

from dbaccessor.support import files

FILE_NAME = "held"
# While this file exists, the charm has yet to restart controllerd, because its code or its options have changed.
RESTART_DUE = "restart-due"
_REPAIR = b"repair"


def is_held(state_dir: Path) -> bool:
    return (state_dir / FILE_NAME).exists()


def is_for_repair(state_dir: Path) -> bool:
    """Return whether hactl has taken the hold, and will start the service again without the operator."""
    try:
        return (state_dir / FILE_NAME).read_bytes() == _REPAIR
    except OSError:
        return False


def hold(state_dir: Path, *, is_for_repair: bool = False) -> bool:
    """Durably create the file that keeps the service stopped. Return False if it already existed."""
    if is_held(state_dir):
        return False
    (state_dir / FILE_NAME).touch(mode=0o600)
    if is_for_repair:
        with contextlib.suppress(OSError):  # The disk may be full, and only the other units' statuses depend on this.
            (state_dir / FILE_NAME).write_bytes(_REPAIR)
    files.sync(state_dir)
    return True


def release(state_dir: Path) -> None:
    if is_held(state_dir):
        (state_dir / FILE_NAME).unlink(missing_ok=True)
        files.sync(state_dir)
