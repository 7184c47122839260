"""The hold: an empty file in the state directory that keeps the unit's service stopped."""

from __future__ import annotations

from pathlib import Path

from dbaccessor.support import files

FILE_NAME = "held"
# While this file exists, the charm has yet to restart controllerd, because its code or its options have changed.
RESTART_DUE = "restart-due"


def is_held(state_dir: Path) -> bool:
    return (state_dir / FILE_NAME).exists()


def hold(state_dir: Path) -> bool:
    """Durably create the file that keeps the service stopped. Return False if it already existed."""
    if is_held(state_dir):
        return False
    (state_dir / FILE_NAME).touch(mode=0o600)
    files.sync(state_dir)
    return True


def release(state_dir: Path) -> None:
    if is_held(state_dir):
        (state_dir / FILE_NAME).unlink(missing_ok=True)
        files.sync(state_dir)
