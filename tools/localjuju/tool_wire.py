"""The server side of toolclient's protocol, used by a unit's agent and by its supervisor."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Coroutine
from dataclasses import dataclass

_MAX_BYTES = 16 * 1024 * 1024


@dataclass(frozen=True)
class Call:
    """One command: its name, arguments, working directory and standard input, and the id of its hook's context."""

    context: str
    folder: str
    stdin: bytes
    name: str
    arguments: tuple[str, ...]


@dataclass(frozen=True)
class Answer:
    code: int = 0
    out: str = ""
    err: str = ""


Handler = Callable[[Call], Coroutine[None, None, Answer]]


def decode(message: bytes) -> Call:
    """Decode a message. Raises ValueError if it is not complete."""
    fields: list[bytes] = []
    while message:
        size = int.from_bytes(message[:4], "big")
        if len(message) < 4 + size:
            raise ValueError("a field is truncated")
        fields.append(message[4 : 4 + size])
        message = message[4 + size :]
    if len(fields) < 4:
        raise ValueError("too few fields")
    text = [f.decode("utf-8", "surrogateescape") for f in fields]
    return Call(text[0], text[1], fields[2], text[3], tuple(text[4:]))


def encode(answer: Answer) -> bytes:
    parts = [str(answer.code), answer.out, answer.err]
    raw = [p.encode("utf-8", "surrogateescape") for p in parts]
    return b"".join(len(r).to_bytes(4, "big") + r for r in raw)


async def serve(server: socket.socket, handler: Handler) -> asyncio.Server:
    """Serve one call per connection. If the caller disconnects early, its call is cancelled."""

    async def serve_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(10):
                size = int.from_bytes(await reader.readexactly(4), "big")
            if size > _MAX_BYTES:
                raise ValueError("too long")
            async with asyncio.timeout(10):
                call = decode(await reader.readexactly(size))
            answer = await _unless_disconnected(reader, handler(call))
            if answer is not None:
                writer.write(encode(answer))
                async with asyncio.timeout(10):
                    await writer.drain()
        except (asyncio.IncompleteReadError, ConnectionError, TimeoutError):
            pass  # The caller is gone.
        except ValueError as error:
            writer.write(encode(Answer(1, "", f"ERROR bad message: {error}\n")))
        finally:
            writer.close()
            with contextlib.suppress(ConnectionError, OSError):
                await writer.wait_closed()

    return await asyncio.start_unix_server(serve_connection, sock=server)


async def _unless_disconnected(reader: asyncio.StreamReader, work: Coroutine[None, None, Answer]) -> Answer | None:
    """Return the answer. If the caller disconnects first, cancel the work and return None.

    The caller sends nothing after its call, so any read that returns means that it has disconnected.
    """
    work_task = asyncio.ensure_future(work)
    disconnect_task = asyncio.ensure_future(reader.read(1))
    try:
        await asyncio.wait({work_task, disconnect_task}, return_when=asyncio.FIRST_COMPLETED)
        return work_task.result() if work_task.done() else None
    finally:
        for task in (work_task, disconnect_task):
            task.cancel()
        await asyncio.wait({work_task, disconnect_task})
