"""Chooses the raft guards for the loaded libdqlite, and warns if the library is unpatched or outdated."""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path

from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft import guards
from dbaccessor.status import UNPATCHED
from dbaccessor.support import advisories

log = logging.getLogger(__name__)


def choose(data_dir: Path, is_changing: Callable[[], bool]) -> guards.Guards:
    """Return the guards that the loaded library needs. `is_changing` reports a membership change in progress."""
    library = native.load()
    if library.pinned:
        if advisory := advisories.for_engine(library.sqlite_version):
            log.warning("%s", advisory)
        return guards.NONE
    from dbaccessor.unpatched.raft_guards import RaftGuards

    log.warning(UNPATCHED)
    if advisory := advisories.for_libdqlite(library.version):
        log.warning("%s", advisory)
    return RaftGuards(data_dir, is_changing, is_proven=library.proven)
