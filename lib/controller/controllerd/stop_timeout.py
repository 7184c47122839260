"""Extends systemd's stop timeout while controllerd drains. A controllerd that hangs is still killed promptly."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import socket
from typing import Final

# The same as TimeoutStopSec in the unit file, so that the stop after a drain gets its usual time.
_STOP_MICROSECONDS: Final = 40_000_000
# `systemctl daemon-reload` forgets each extension, and then kills a process whose original timeout has passed. Only a
# message that arrives during the reload prevents that, so this must be much shorter than a reload.
_REPEAT_SECONDS: Final = 0.01


async def extend(reason: str, seconds: float) -> None:
    """Keep restarting the timeout for `seconds`, and show the reason in `systemctl status`. See sd_notify(3)."""
    if not (address := os.environ.get("NOTIFY_SOCKET")):
        await asyncio.sleep(seconds)
        return
    message = f"EXTEND_TIMEOUT_USEC={_STOP_MICROSECONDS}\nSTATUS={reason}\n".encode()
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    while loop.time() < end:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.sendto(message, socket.MSG_DONTWAIT, re.sub("^@", "\0", address))
        await asyncio.sleep(_REPEAT_SECONDS)
