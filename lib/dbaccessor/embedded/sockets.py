"""The lock of a member's process, and the socket on which its users reach it. Needs only the standard library."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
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
        with _short_path(state_dir) as path:
            os.fchmod(listener.fileno(), 0o600)
            listener.bind(path)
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
        with _short_path(state_dir) as path:
            stream.settimeout(_CONNECT_SECONDS)
            stream.connect(path)
    except OSError:
        return False
    return True


@contextlib.contextmanager
def _short_path(state_dir: Path) -> Iterator[str]:
    """Yield a path to the socket that is within the kernel's limit of 107 bytes, however long `state_dir` is."""
    directory = os.open(state_dir, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{_SOCKET}"
    finally:
        os.close(directory)
