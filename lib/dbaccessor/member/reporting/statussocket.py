"""Gives the status of an embedded member to other processes of its machine, on a socket in the state directory."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

FILE_NAME: Final = "status.socket"
_ANSWER_SECONDS: Final = 5.0


@contextlib.asynccontextmanager
async def serving(state_dir: Path, status: Callable[[], object]) -> AsyncIterator[None]:
    """Send `status()` as JSON to each caller while the block runs. The caller must own the state directory."""

    def answer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(msgspec.json.encode(status()))
        writer.close()

    with short_path(state_dir) as path:
        server = await asyncio.start_unix_server(answer, path)
        try:
            yield
        finally:
            server.close()
            with contextlib.suppress(OSError):
                (state_dir / FILE_NAME).unlink()


def ask(state_dir: Path) -> bytes:
    """Return the status document. Raises OSError."""
    with short_path(state_dir) as path, socket.socket(socket.AF_UNIX) as stream:
        stream.settimeout(_ANSWER_SECONDS)
        stream.connect(path)
        with stream.makefile("rb") as answer:
            return answer.read()


@contextlib.contextmanager
def short_path(state_dir: Path, name: str = FILE_NAME) -> Iterator[str]:
    """Yield a path to the socket that is within the kernel's limit of 107 bytes, however long `state_dir` is."""
    directory = os.open(state_dir, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{name}"
    finally:
        os.close(directory)
