"""The socket on which a program asks its own member, instead of connecting to the other members.

The program sends one question, and the member replies with a `Hint`, or with null if it is not sure. The program then
finds out by itself, as it does with a member of 0.5.0, which has no such socket.
`dbaccessor.client.own_member` asks, and `dbaccessor.standalone.process.hint_service` answers.
"""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Final, cast

import msgspec

from dbaccessor.epoch import Epoch
from dbaccessor.state import socket_codec, unix_sockets

FILE_NAME: Final = "hints.socket"
_RECEIVE_BYTES: Final = 4096


class WhoLeads(msgspec.Struct, frozen=True, tag=True):
    """Asks for a member that has said, after this question, that it leads."""


class HasDatabase(msgspec.Struct, frozen=True, tag=True):
    """Asks whether the database exists. With `is_complete`, the member also finishes an interrupted creation."""

    name: str
    is_complete: bool = False


class LeaderHasBuild(msgspec.Struct, frozen=True, tag=True):
    """Asks whether the leader's SQLite gives this row for `client.local_reads.library.BUILD_QUERY`."""

    row: tuple[str | int, ...]


Question = WhoLeads | HasDatabase | LeaderHasBuild


class Hint(msgspec.Struct, frozen=True):
    """Says yes to a question, for this epoch of this cluster.

    The answer to `WhoLeads` also has the leader's raft name, and the address of each member that answers, by id.
    """

    cluster_uuid: str
    epoch: Epoch
    leader: str = ""
    addresses: dict[str, str] = {}


def decode_question(line: bytes) -> Question | None:
    """Return the question in a line, or None if this version does not know it."""
    return socket_codec.decode_line(line, cast(type[Question], Question))


async def ask(state_dir: Path, question: Question) -> Hint | None:
    """Return the member's reply. Raises OSError if no member listens. Has no deadline."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX) as stream:
        unix_sockets.connect(stream, state_dir, FILE_NAME, seconds=0)
        socket_codec.send_line(stream, question)  # A new socket has room for one line.
        reply = b""
        while part := await loop.sock_recv(stream, _RECEIVE_BYTES):
            reply += part
    return socket_codec.decode_line(reply, Hint)
