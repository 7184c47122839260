"""Requests the status of an embedded member on this machine. `dbaccessor.accessor` is the server."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Final

from dbaccessor.state import socket_codec, unix_sockets

FILE_NAME: Final = "status.socket"
_ANSWER_SECONDS: Final = 5.0


def ask(state_dir: Path) -> bytes:
    """Return the status document. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as stream:
        unix_sockets.connect(stream, state_dir, FILE_NAME, _ANSWER_SECONDS)
        return socket_codec.receive_reply(stream)
