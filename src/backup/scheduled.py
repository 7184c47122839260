"""Makes a scheduled backup. This is the program that ha-controller-backup.service runs, and it does not need Juju.

The timer starts it on all units at the same time. Only the unit whose node is the database leader makes a backup, and
then deletes the expired ones (`backup.names.expired`).
"""

from __future__ import annotations

import contextlib
import shlex
import subprocess
import sys
import time
from pathlib import Path

import control_socket
import paths
import workload
from backup import archives, last_backup
from controller.unit import hold
from controller.unit.failure import Failure

# How long each unit keeps checking whether its node is the leader. With a single check during a leadership change,
# every unit could skip the backup. With polling, two units may both make one, but at least one does.
POLL_SECONDS = 60.0
_POLL_SECONDS = 1.0
_HOOK_SECONDS = 60.0


def is_database_leader(seconds: float) -> bool:
    """Return whether this unit's node is the database leader now, or becomes the leader within `seconds`.

    Raises Failure if there is no leader at the end.
    """
    deadline = time.monotonic() + seconds
    while not hold.is_held(paths.STATE_DIR):
        status = control_socket.status(paths.STATE_DIR)
        cluster = status.cluster if status is not None else None
        leader = next((member for member in cluster.members if member.leader), None) if cluster is not None else None
        if leader is not None and leader.here:
            return True
        if time.monotonic() >= deadline:
            if leader is None:
                raise Failure("the cluster has no leader")
            return False
        time.sleep(_POLL_SECONDS)
    return False


def _request_hook(unit: str) -> None:
    """Let the charm publish the new backup. If that fails, the next update-status hook does."""
    command = shlex.split(workload.notify_command(Path(__file__).parents[2], unit))
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        subprocess.run(command, capture_output=True, timeout=_HOOK_SECONDS, check=False)


def main(unit: str, keep: int) -> int:
    """Make a backup if this unit's node is the database leader. Return the exit code."""
    try:
        if not is_database_leader(POLL_SECONDS):
            last_backup.forget()
            print("skipping the backup: another unit is making it, or controllerd was stopped on purpose")
            return 0
        saved = archives.create(unit, print, keep=keep)
    except Failure as error:
        last_backup.remember(str(error))
        print(f"backup failed: {error}", file=sys.stderr)
        return 1
    _request_hook(unit)
    print(f"{saved.file}: {saved.databases} databases, {saved.size} bytes{saved.copy and f'; copied to {saved.copy}'}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2])))
