"""Rejects a `redirect` that comes too late, when an existing connection would keep writing to the local file."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import os
import struct
from pathlib import Path
from typing import Final

from dbaccessor.dbapi import exceptions
from dbaccessor.sqlite3 import marker

_DESCRIPTORS: Final = Path("/proc/self/fd")
_FLOCK: Final = struct.Struct("hhqqi4x")


def require_closed(path: Path) -> None:
    """Raise ProgrammingError if this process has a local database at the path open for writing.

    An empty file may be open, such as one from `tempfile.NamedTemporaryFile`. The marker then makes any connection to
    it fail, unless that connection holds a lock.
    """
    if not _access_modes(path):
        return
    gc.collect()  # A connection is part of a reference cycle, so it stays open after the program has dropped it.
    if _access_modes(path) - {os.O_RDONLY}:
        raise exceptions.ProgrammingError(
            f"{path} is already open in this process, and writes through that connection would bypass the cluster: call"
            " redirect before importing the module that connects, or close its connections and file objects first"
        )


def _access_modes(path: Path) -> set[int]:
    """Return the modes, such as O_RDWR, in which this process has the file open.

    An empty file only counts if locked.
    """
    try:
        file_status = path.stat()
        descriptors = [int(entry.name) for entry in _DESCRIPTORS.iterdir()]
    except OSError:
        return set()
    has_database = marker.has_other_content(path)
    modes = set()
    for descriptor in descriptors:
        with contextlib.suppress(OSError):  # It may be closed by now.
            if os.path.samestat(os.fstat(descriptor), file_status) and (has_database or _is_locked_here(descriptor)):
                modes.add(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE)
    return modes


def _is_locked_here(descriptor: int) -> bool:
    """Return whether this process has the file locked. Unlike F_GETLK, F_OFD_GETLK sees our own POSIX locks."""
    query = getattr(fcntl, "F_OFD_GETLK", 36)  # A Python that was built for an old glibc lacks the name.
    kind, *_, pid = _FLOCK.unpack(fcntl.fcntl(descriptor, query, _FLOCK.pack(fcntl.F_WRLCK, 0, 0, 0, 0)))
    return bool(kind != fcntl.F_UNLCK and pid == os.getpid())
