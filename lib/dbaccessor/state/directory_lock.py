"""Gives each state directory one owner: controllerd while it runs, or an offline tool while controllerd is stopped."""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

LOCK = "controllerd.lock"


class Owned(RuntimeError):
    """Another process owns the state directory. The message names the directory."""


@contextlib.contextmanager
def sole_owner(state_dir: Path, lock_name: str = LOCK) -> Iterator[None]:
    """Hold the state directory's lock, or raise Owned immediately. The kernel releases it when the process exits."""
    with (state_dir / lock_name).open("a") as lock:
        os.fchmod(lock.fileno(), 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise Owned(f"another process owns {state_dir}") from error
        yield


def is_owned(state_dir: Path, lock_name: str = LOCK) -> bool:
    """Return whether a process holds the lock. Changes nothing, and does not create a missing lock file."""
    with contextlib.suppress(FileNotFoundError), (state_dir / lock_name).open("r") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        fcntl.flock(lock, fcntl.LOCK_UN)  # Another thread may have forked, and the child would keep the lock.
    return False
