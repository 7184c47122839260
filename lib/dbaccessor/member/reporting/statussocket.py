"""Gives the status of an embedded member to other processes of its machine, on a socket in the state directory."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.state import unixsockets

FILE_NAME: Final = "status.socket"
_ANSWER_SECONDS: Final = 5.0


@contextlib.asynccontextmanager
async def serving(state_dir: Path, status: Callable[[], object]) -> AsyncIterator[None]:
    """Send `status()` as JSON to each caller while the block runs. The caller must own the state directory."""

    def answer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(msgspec.json.encode(status()))
        writer.close()

    with (
        unixsockets.listening(state_dir, FILE_NAME) as listener,
        contextlib.closing(await asyncio.start_unix_server(answer, sock=listener)),
    ):
        yield


def ask(state_dir: Path) -> bytes:
    """Return the status document. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as stream:
        unixsockets.connect(stream, state_dir, FILE_NAME, _ANSWER_SECONDS)
        with stream.makefile("rb") as answer:
            return answer.read()
