"""systemd's stop timeout, which controllerd extends while it drains. A controllerd that hangs is still killed soon."""

from __future__ import annotations

import contextlib
import os
import re
import socket
from pathlib import Path
from typing import Final

from controller.unit import confinement

_UNIT_FILE = Path("/etc/systemd/system/ha-controller.service")
# As TimeoutStopSec in that file, so that the stop after a drain has its usual time.
_STOP_MICROSECONDS: Final = 40_000_000


def extend(reason: str) -> None:
    """Let the timeout begin anew, and show the reason in `systemctl status`. See sd_notify(3)."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        message = f"EXTEND_TIMEOUT_USEC={_STOP_MICROSECONDS}\nSTATUS={reason}\n".encode()
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.sendto(message, socket.MSG_DONTWAIT, re.sub("^@", "\0", address))


def is_fixed() -> bool:
    """Return whether systemd ignores `extend`, because a charm of 0.4.0 has written the unit file."""
    if not confinement.is_managed():
        return False
    try:
        return "NOTIFY_SOCKET" not in os.environ or "\nNotifyAccess=" not in _UNIT_FILE.read_text()
    except OSError:
        return True
