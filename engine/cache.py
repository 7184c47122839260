"""Keeps sources and built parts in the user's cache folder, under names that depend on all their inputs."""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import functools
import hashlib
import os
import platform
import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path


@functools.cache
def folder() -> Path:
    """Return the cache folder, or a temporary one for a user whose home is not writable."""
    with contextlib.suppress(OSError, RuntimeError):
        found = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "ha-controller", "engine").absolute()
        found.mkdir(parents=True, exist_ok=True)
        if os.access(found, os.W_OK):
            return found
    temporary = tempfile.mkdtemp(prefix="ha-controller-engine-")
    atexit.register(shutil.rmtree, temporary, ignore_errors=True)
    return Path(temporary)


def entry(name: str, *inputs: object) -> Path:
    """Return the folder for a result of these inputs. It exists only if the result is complete."""
    key = repr((inputs, platform.machine(), platform.libc_ver()))
    return folder() / f"{name}-{hashlib.sha256(key.encode()).hexdigest()[:12]}"


def fill(entry: Path, make: Callable[[Path], None]) -> Path:
    """Return `entry`. If it does not exist, first let `make` fill a folder that takes its place. Hold the lock."""
    if not entry.exists():
        partial = Path(tempfile.mkdtemp(dir=folder(), suffix=".partial"))
        partial.chmod(0o755)
        make(partial)
        for file in filter(Path.is_file, partial.iterdir()):
            with file.open("rb") as written:
                os.fsync(written.fileno())
        partial.rename(entry)
    return entry


@contextlib.contextmanager
def lock() -> Iterator[None]:
    """Let one build run at a time. At the end, delete what this build or a killed one has left unfinished."""
    descriptor = os.open(folder(), os.O_RDONLY)
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        stack.callback(_delete_partial_entries)
        yield


def _delete_partial_entries() -> None:
    for partial in folder().glob("*.partial"):
        shutil.rmtree(partial, ignore_errors=True)
