"""The member process's lock files, and the socket that its clients connect to. Uses only the standard library."""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path
from typing import Final

from dbaccessor.state import unix_sockets

LOCK: Final = "member.lock"
# `dbaccessor serve` also holds this lock, even while it is waiting for LOCK, so that no program starts a member.
SERVE_LOCK: Final = "serve.lock"
_SOCKET: Final = "users.socket"
_CONNECT_SECONDS: Final = 5.0


def listen(state_dir: Path, lock: contextlib.ExitStack) -> socket.socket | None:
    """Return a socket that listens until `lock` is closed, or None on a full disk, which must not stop a member."""
    try:
        return lock.enter_context(unix_sockets.listening(state_dir, _SOCKET))
    except OSError:
        return None


def connect(state_dir: Path, stream: socket.socket) -> bool:
    """Connect `stream` to the member. Return False if no member is listening, or if this user lacks permission."""
    try:
        unix_sockets.connect(stream, state_dir, _SOCKET, _CONNECT_SECONDS)
    except OSError:
        return False
    return True
