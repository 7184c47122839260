"""Refuses a `redirect` that comes too late: a connection from before it would go on writing to the local file."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import logging
import os
from pathlib import Path
from typing import Final

from dbaccessor.dbapi import exceptions
from dbaccessor.sqlite3 import marker

log = logging.getLogger(__name__)

_DESCRIPTORS: Final = Path("/proc/self/fd")


def require_closed(path: Path) -> None:
    """Raise ProgrammingError if this process has a local database at the path open for writing.

    An empty file may be open, as that of `tempfile.NamedTemporaryFile` is. The marker then makes a connection fail,
    unless its first transaction has begun.
    """
    has_database = marker.has_other_content(path) or _access_modes(Path(f"{path}-journal"))
    if not (has_database and _access_modes(path)):
        return
    gc.collect()  # A connection is part of a reference cycle, so it stays open after the program has dropped it.
    modes = _access_modes(path)
    if modes - {os.O_RDONLY}:
        raise exceptions.ProgrammingError(
            f"{path} is open in this process already, and writes through that connection would miss the cluster: call"
            " redirect before you import the module that connects, or close its connections first"
        )
    if modes:
        log.warning("%s was opened for reading before its redirection, so that reader keeps the local data", path)


def _access_modes(path: Path) -> set[int]:
    """Return the modes, such as O_RDWR, in which this process has the file open."""
    try:
        wanted = path.stat()
        descriptors = [int(entry.name) for entry in _DESCRIPTORS.iterdir()]
    except OSError:
        return set()
    modes = set()
    for descriptor in descriptors:
        with contextlib.suppress(OSError):  # It may be closed by now.
            if os.path.samestat(os.fstat(descriptor), wanted):
                modes.add(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE)
    return modes
