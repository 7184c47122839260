"""The hold: while this empty file is in the state directory, the unit's service stays stopped."""

from __future__ import annotations

from pathlib import Path

from dbaccessor.support import files

FILE_NAME = "held"
# While this file exists, the charm has yet to restart controllerd, because its code or its options have changed.
RESTART_DUE = "restart-due"


def is_held(state_dir: Path) -> bool:
    return (state_dir / FILE_NAME).exists()


def hold(state_dir: Path) -> bool:
    """Durably create the file that keeps the service stopped. Return False if it existed already."""
    if is_held(state_dir):
        return False
    (state_dir / FILE_NAME).touch(mode=0o600)
    files.sync(state_dir)
    return True


def release(state_dir: Path) -> None:
    if is_held(state_dir):
        (state_dir / FILE_NAME).unlink(missing_ok=True)
        files.sync(state_dir)
