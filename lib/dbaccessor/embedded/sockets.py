"""The lock of a member's process, and the socket on which its users reach it. Needs only the standard library."""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path
from typing import Final

LOCK: Final = "member.lock"
# `dbaccessor serve` holds this one too. It does so while it still waits for LOCK, so that no program starts a member.
SERVE_LOCK: Final = "serve.lock"
_SOCKET: Final = "users.socket"
_CONNECT_SECONDS: Final = 5.0


def listen(state_dir: Path) -> socket.socket | None:
    """Return the listening socket. The caller must hold LOCK. None on a full disk, which must not stop a member."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        remove(state_dir)
        os.fchmod(listener.fileno(), 0o600)
        # The descriptor stays open, because asyncio looks this path up again, from Python 3.13 on.
        listener.bind(_short_path(os.open(state_dir, os.O_PATH | os.O_DIRECTORY)))
        listener.listen(socket.SOMAXCONN)
    except OSError:
        listener.close()
        return None
    return listener


def remove(state_dir: Path) -> None:
    with contextlib.suppress(OSError):
        (state_dir / _SOCKET).unlink()


def connect(state_dir: Path, stream: socket.socket) -> bool:
    """Connect `stream` to the member. Return False if no member listens, or if this user may not reach it."""
    try:
        directory = os.open(state_dir, os.O_PATH | os.O_DIRECTORY)
        try:
            stream.settimeout(_CONNECT_SECONDS)
            stream.connect(_short_path(directory))
        finally:
            os.close(directory)
    except OSError:
        return False
    return True


def _short_path(directory: int) -> str:
    """Return a path to the socket that is within the kernel's limit of 107 bytes, however long the directory's is."""
    return f"/proc/self/fd/{directory}/{_SOCKET}"
