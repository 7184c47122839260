"""The Unix sockets in a state directory, whose path may be of any length. Needs only the standard library."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def listening(state_dir: Path, name: str, kind: int = socket.SOCK_STREAM) -> Iterator[socket.socket]:
    """Yield a listener that only this user and root can reach. The caller must own the directory. Raises OSError."""
    # The short path stays valid for the whole block, because asyncio looks it up again, from Python 3.13 on.
    with _short_path(state_dir, name) as path, socket.socket(socket.AF_UNIX, kind) as listener:
        Path(path).unlink(missing_ok=True)
        os.fchmod(listener.fileno(), 0o600)
        listener.bind(path)
        listener.listen(socket.SOMAXCONN)
        try:
            yield listener
        finally:
            with contextlib.suppress(OSError):
                Path(path).unlink()


def connect(stream: socket.socket, state_dir: Path, name: str, seconds: float) -> None:
    """Connect `stream`, and leave it with this timeout. Raises OSError."""
    with _short_path(state_dir, name) as path:
        stream.settimeout(seconds)
        stream.connect(path)


@contextlib.contextmanager
def _short_path(state_dir: Path, name: str) -> Iterator[str]:
    """Yield a path to the socket that is within the kernel's limit of 107 bytes."""
    directory = os.open(state_dir, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{name}"
    finally:
        os.close(directory)
