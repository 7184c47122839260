"""Makes a scheduled backup: the program of ha-controller-backup.service. It does not need Juju.

The timer starts it on all units at the same time. Only the unit whose node leads the database makes a backup.
It then deletes the backups that `backup.names` calls expired.
"""

from __future__ import annotations

import sys
import time

import control_socket
import paths
from backup import archives, last_backup
from controller.unit import hold
from controller.unit.failure import Failure

# How long each unit keeps checking whether its node leads. With a single check, every unit could miss a leadership that
# is just moving. This way, two units may both make a backup, but at least one does.
POLL_SECONDS = 60.0
_POLL_SECONDS = 1.0


def leads(seconds: float) -> bool:
    """Return whether this unit's node leads the database now, or at some moment within `seconds`.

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


def main(unit: str, keep: int) -> int:
    """Make a backup if this unit's node leads the database. Return the exit code."""
    try:
        if not leads(POLL_SECONDS):
            last_backup.forget()
            print("skipping the backup: another unit is making it, or controllerd was stopped on purpose")
            return 0
        made = archives.make(unit, print, keep=keep)
    except Failure as error:
        last_backup.remember(str(error))
        print(f"backup failed: {error}", file=sys.stderr)
        return 1
    print(f"{made.file}: {made.databases} databases, {made.size} bytes{made.copy and f'; copied to {made.copy}'}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2])))
