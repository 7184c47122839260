"""Carries a command and its reply between `dbaccessor` and a member, over a socket in the state directory."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, Literal

import msgspec

from dbaccessor import errors
from dbaccessor.state import socket_codec, socket_server, unix_sockets
from dbaccessor.state.socket_server import Caller
from dbaccessor.status import without_node_ids
from dbaccessor.support import decoding

FILE_NAME: Final = "commands.socket"
_REPLY_SECONDS: Final = 90.0


class Request(msgspec.Struct, frozen=True, rename="kebab"):
    """A command that changes the member list.

    `member` is the member to remove. `address` and `new_id` describe the member to add. Omitted values are "".
    """

    command: Literal["add-member", "remove-member", "replace-member", "rebuild"]
    member: str = ""
    new_id: str = ""
    address: str = ""
    force: bool = False


class _Reply(msgspec.Struct, frozen=True):
    """The outcome of a command. After a failure, `error` names a class of `dbaccessor.errors`."""

    text: str
    error: str = ""


def serving(
    state_dir: Path, execute: Callable[[Request], Awaitable[str]]
) -> contextlib.AbstractAsyncContextManager[None]:
    """Handle commands while the block runs. This process must own the state directory. Raises OSError."""

    async def answer(caller: Caller) -> None:
        with contextlib.suppress(OSError, ValueError):
            line = await caller.read_first_line()
            caller.reply(await _reply(line, execute))

    return socket_server.serving(state_dir, FILE_NAME, answer)


async def _reply(line: bytes, execute: Callable[[Request], Awaitable[str]]) -> _Reply:
    try:
        # Unlike `decode_line`, this refuses strings that are not UTF-8, which the member list could not store.
        return _Reply(await execute(decoding.from_json(line, Request)))
    except msgspec.DecodeError as error:
        return _Reply(
            f"the member does not recognize this command and may be running a different version: {error}", "Refused"
        )
    except errors.NotReady as error:
        return _Reply(str(error), "NotReady")
    except errors.Indefinite as error:
        return _Reply(str(error), "Indefinite")
    except errors.DbAccessorError as error:
        return _Reply(str(error), "Refused")


def ask(state_dir: Path, request: Request) -> str:
    """Send a command and return the member's report.

    Raises Refused, NotReady and Indefinite, or OSError if no member is listening.
    """
    with socket.socket(socket.AF_UNIX) as stream:
        unix_sockets.connect(stream, state_dir, FILE_NAME, _REPLY_SECONDS)
        try:
            socket_codec.send_line(stream, request)
            reply = decoding.from_json(socket_codec.receive_reply(stream), _Reply)
        except (OSError, msgspec.DecodeError) as error:
            message = (
                "the member did not respond, so the outcome is unknown: see dbaccessor status, or repeat the command"
            )
            raise errors.Indefinite(message) from error
    if reply.error:
        raise errors.class_named(reply.error)(without_node_ids(reply.text, "member"))
    return without_node_ids(reply.text, "member") if request.command == "rebuild" else reply.text
