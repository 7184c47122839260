"""Refuses a rolling refresh while this unit's controllerd runs a release that is too old for one."""

from __future__ import annotations

import control_socket
import paths
from dbaccessor.support import compatible_versions


class StillRunning(Exception):
    """controllerd must keep its files and its process. The message is the unit's status."""


def check() -> None:
    """Raise StillRunning if the running controllerd reports an unsupported version."""
    status = control_socket.status(paths.STATE_DIR)
    if status is not None and status.version and not compatible_versions.is_supported(status.version):
        problem = compatible_versions.too_old(status.version)
        raise StillRunning(f"controllerd {problem}: {compatible_versions.CHARM_REMEDY}")
