"""Gives each state directory one owner: controllerd while it runs, or an offline tool while controllerd is stopped."""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path

LOCK = "controllerd.lock"
_PROBE_SECONDS = 1.0


class Owned(RuntimeError):
    """Another process owns the state directory. The message names the directory."""


@contextlib.contextmanager
def sole_owner(state_dir: Path, lock_name: str = LOCK) -> Iterator[None]:
    """Hold the state directory's lock, or raise Owned immediately. The kernel releases it when the process exits."""
    # NFS only grants an exclusive lock on a file that is open for writing, and a shared one if it is open for reading.
    with (state_dir / lock_name).open("a+") as lock:
        os.fchmod(lock.fileno(), 0o600)
        deadline = time.monotonic() + _PROBE_SECONDS
        while not _try_lock(lock.fileno(), fcntl.LOCK_EX):
            # `is_owned` takes a shared lock for a moment, which must not keep a member from starting.
            if _is_locked_exclusively(lock.fileno()) or time.monotonic() > deadline:
                raise Owned(f"another process owns {state_dir}")
            time.sleep(0.001)
        yield


def is_owned(state_dir: Path, lock_name: str = LOCK) -> bool:
    """Return whether a process holds the lock. Changes nothing, and does not create a missing lock file."""
    with contextlib.suppress(FileNotFoundError), (state_dir / lock_name).open("r") as lock:
        return _is_locked_exclusively(lock.fileno())
    return False


def is_in_use(state_dir: Path, *other_locks: str) -> bool:
    """Return whether a process holds LOCK or one of `other_locks`, or False if that cannot be checked."""
    with contextlib.suppress(OSError):
        return any(is_owned(state_dir, name) for name in (*other_locks, LOCK))
    return False


def _is_locked_exclusively(descriptor: int) -> bool:
    if not _try_lock(descriptor, fcntl.LOCK_SH):
        return True
    fcntl.flock(descriptor, fcntl.LOCK_UN)  # Another thread may have forked, and the child would keep the lock.
    return False


def _try_lock(descriptor: int, kind: int) -> bool:
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
