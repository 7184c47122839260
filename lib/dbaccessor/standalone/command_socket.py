"""Carries one command and its reply between `dbaccessor` and a member, on a socket in the state directory."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final, Literal

import msgspec

from dbaccessor import errors
from dbaccessor.state import unix_sockets
from dbaccessor.support import decoding

FILE_NAME: Final = "commands.socket"
_REQUEST_SECONDS: Final = 5.0
_REPLY_SECONDS: Final = 90.0


class Request(msgspec.Struct, frozen=True, rename="kebab"):
    """`member` is the one that goes. `address` is that of the one that comes, and `new_id` its id, "" if not given."""

    command: Literal["add-member", "remove-member", "replace-member", "rebuild"]
    member: str = ""
    new_id: str = ""
    address: str = ""
    force: bool = False


class _Reply(msgspec.Struct, frozen=True):
    text: str
    error: str = ""


_ERRORS: Final[dict[str, type[errors.DbAccessorError]]] = {"NotReady": errors.NotReady, "Indefinite": errors.Indefinite}


@contextlib.asynccontextmanager
async def serving(state_dir: Path, execute: Callable[[Request], Awaitable[str]]) -> AsyncIterator[None]:
    """Answer commands while the block runs. The caller must own the state directory. Raises OSError."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, ValueError, asyncio.CancelledError):
            line = await asyncio.wait_for(reader.readline(), _REQUEST_SECONDS)
            writer.write(msgspec.json.encode(await _reply(line, execute)))

    with (
        unix_sockets.listening(state_dir, FILE_NAME) as listener,
        contextlib.closing(await asyncio.start_unix_server(answer, sock=listener)),
    ):
        yield


async def _reply(line: bytes, execute: Callable[[Request], Awaitable[str]]) -> _Reply:
    try:
        return _Reply(await execute(decoding.from_json(line, Request)))
    except msgspec.DecodeError as error:
        return _Reply(f"the member does not know this command, and may have another version: {error}", "Refused")
    except errors.DbAccessorError as error:
        return _Reply(str(error), next((n for n, kind in _ERRORS.items() if isinstance(error, kind)), "Refused"))


def ask(state_dir: Path, request: Request) -> str:
    """Return what the member has done. Raises Refused, NotReady, Indefinite, and OSError if no member listens."""
    with socket.socket(socket.AF_UNIX) as stream:
        unix_sockets.connect(stream, state_dir, FILE_NAME, _REPLY_SECONDS)
        try:
            stream.sendall(msgspec.json.encode(request) + b"\n")
            with stream.makefile("rb") as answer:
                reply = decoding.from_json(answer.read(), _Reply)
        except (OSError, msgspec.DecodeError) as error:
            unknown = "the member has not answered, so the outcome is unknown: see dbaccessor status, or repeat this"
            raise errors.Indefinite(unknown) from error
    if reply.error:
        raise _ERRORS.get(reply.error, errors.Refused)(reply.text)
    return reply.text
