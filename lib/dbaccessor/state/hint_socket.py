"""The socket on which a program queries its own member, to avoid connecting to the other members.

The program sends one question. The member replies with a `Hint`, or with null if it is not sure. In that case the
program finds out for itself. `dbaccessor.client.own_member` is the client, and
`dbaccessor.standalone.process.hint_service` is the server.
"""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Final, cast

import msgspec

from dbaccessor.epoch import Epoch
from dbaccessor.state import socket_codec, unix_sockets
from dbaccessor.status import Stall

FILE_NAME: Final = "hints.socket"
_RECEIVE_BYTES: Final = 4096


class LeaderQuery(msgspec.Struct, frozen=True, tag="WhoLeads"):  # Released programs send this tag.
    """Asks for a member that has confirmed, after this question was sent, that it is the leader."""


class HasDatabase(msgspec.Struct, frozen=True, tag=True):
    """Asks whether the database exists. With `is_complete`, the member also finishes an interrupted creation."""

    name: str
    is_complete: bool = False


class LeaderHasBuild(msgspec.Struct, frozen=True, tag=True):
    """Asks whether the leader's SQLite returns this row for `client.local_reads.library.BUILD_QUERY`."""

    row: tuple[str | int, ...]


Question = LeaderQuery | HasDatabase | LeaderHasBuild


class Hint(msgspec.Struct, frozen=True):
    """A positive answer to a question, valid for this epoch of this cluster.

    The answer to `LeaderQuery` also includes the leader's raft name, the address of each responsive member by id, and
    any stall of the leader's commits.
    """

    cluster_uuid: str
    epoch: Epoch
    leader: str = ""
    addresses: dict[str, str] = {}
    stall: Stall | None = None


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
