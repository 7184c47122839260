"""Refuses a rolling refresh while this unit's controllerd runs a release that is too old for one."""

from __future__ import annotations

import control_socket
import paths
from dbaccessor.problems.catalogue import Code
from dbaccessor.support import compatible_versions


class StillRunning(Exception):
    """controllerd must keep its files and its process."""

    def __init__(self, version: str) -> None:
        self.problem = Code.DAEMON_TOO_OLD(detail=compatible_versions.too_old(version))
        super().__init__(str(self.problem))


def check() -> None:
    """Raise StillRunning if the running controllerd reports an unsupported version."""
    status = control_socket.status(paths.STATE_DIR)
    if status is not None and status.version and not compatible_versions.is_supported(status.version):
        raise StillRunning(status.version)
