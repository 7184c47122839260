"""Raises the resource limits of a process that is dedicated to its member, and warns of those that it cannot raise."""

from __future__ import annotations

import contextlib
import logging
import resource
from typing import Final

log = logging.getLogger(__name__)

OPEN_FILES: Final = 65536
# Enough for the limits on connections. Each takes three descriptors.
MIN_OPEN_FILES: Final = 4096
_MEMORY_LIMITS: Final = {"ulimit -v": resource.RLIMIT_AS, "ulimit -d": resource.RLIMIT_DATA}


def apply() -> None:
    """Raise the soft limit on open files, and log a warning for each limit that can stop the member."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):  # A sandbox may forbid the call.
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, OPEN_FILES)), hard))
    if (open_files := resource.getrlimit(resource.RLIMIT_NOFILE)[0]) < MIN_OPEN_FILES:
        log.warning(
            "this member can open only %d files, which limits its connections: raise `ulimit -Hn` to %d",
            open_files,
            OPEN_FILES,
        )
    for command, kind in _MEMORY_LIMITS.items():
        if (limit_bytes := resource.getrlimit(kind)[0]) != resource.RLIM_INFINITY:
            log.warning(
                "`%s` limits this member to %d MiB, which it can reach while using far less memory: remove the limit,"
                " and use a cgroup instead",
                command,
                limit_bytes >> 20,
            )
