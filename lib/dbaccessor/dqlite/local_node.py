"""Asks the local node for its leader and for the members in its log. This needs no quorum."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections import Counter
from contextlib import closing
from dataclasses import dataclass

import msgspec

from dbaccessor import errors
from dbaccessor.dqlite.protocol import connection as dqlite_connection
from dbaccessor.dqlite.raft import requests

# After this timeout, the request is retried on a new connection.
_RESPONSE_SECONDS = 3.0
# The common prefix of a node's abstract socket names.
_PREFIX = "ha-controller-"


class MemberFact(msgspec.Struct, frozen=True, rename="kebab"):
    """One member, as the raft log of the answering node lists it. `role` is "voter", "stand-by" or "spare"."""

    dqlite_id: int
    name: str
    role: str


@dataclass(frozen=True)
class Probe:
    """The node's response. `leader` is a raft name, or "" if there is none. Stand-bys and spares always report ""."""

    leader: str
    members: tuple[MemberFact, ...]


# After a failed start, libdqlite keeps the socket open until this process exits, so each start uses a new socket name.
_starts: Counter[int] = Counter()


def new_bind_address(dqlite_id: int) -> str:
    """Return the name of the abstract socket for the next start of the node with this id."""
    _starts[dqlite_id] += 1
    return bind_address(dqlite_id)


def bind_address(dqlite_id: int) -> str:
    """Return the name of the abstract socket on which the node with this id listens. Only this process can connect."""
    return f"@{_PREFIX}{dqlite_id}-{_starts[dqlite_id]}"


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets. The first has a name, by which a forked child recognises both."""
    ours, theirs = socket.socketpair()
    ours.bind(_new_link_name())
    return ours, theirs


def _new_link_name() -> str:
    return f"\0{_PREFIX}link-{secrets.token_hex(8)}"


def is_internal_name(address: bytes | str) -> bool:
    """Return whether a Unix socket with this address is a node's listener, or one of our links to a node."""
    return isinstance(address, bytes) and address.startswith(f"\0{_PREFIX}".encode())


async def open_socket(dqlite_id: int) -> socket.socket:
    """Return a new non-blocking connection to the node with this id. Raises OSError.

    The socket has a unique name, by which the engine reports the holder of a write lock.
    """
    stream = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        stream.bind(_new_link_name())
        stream.setblocking(False)
        await asyncio.get_running_loop().sock_connect(stream, "\0" + bind_address(dqlite_id)[1:])
    except BaseException:
        stream.close()
        raise
    return stream


class LocalNode:
    """Sends requests to one node, one at a time, over a persistent connection.

    If a caller times out, its request stays pending and the next caller receives the response. Otherwise each caller
    would open a new connection to a slow node, which would make the node even slower.
    """

    def __init__(self, dqlite_id: int) -> None:
        self.dqlite_id = dqlite_id
        self._connection: dqlite_connection.Connection | None = None
        self._request: asyncio.Task[Probe | None] | None = None

    async def probe(self, deadline_seconds: float) -> Probe | None:
        """Ask the node for its leader and members, sharing any pending request. Return None on timeout or error."""
        if self._request is None or self._request.done():
            self._request = asyncio.create_task(self._ask())
        request = self._request
        await asyncio.wait((request,), timeout=deadline_seconds)
        return request.result() if request.done() and not request.cancelled() else None

    async def _ask(self) -> Probe | None:
        try:
            if self._connection is None:
                self._connection = await self.connect(_RESPONSE_SECONDS)
            leader, members = await self._connection.leader_and_members()
        except (errors.DbAccessorError, OSError, TimeoutError):
            self._close_connection()
            return None
        return Probe(leader[1] if leader else "", tuple(MemberFact(m.dqlite_id, m.name, str(m.role)) for m in members))

    async def connect(self, deadline_seconds: float) -> dqlite_connection.Connection:
        """Return a new connection to the local node. The caller has to close it."""
        reader, writer = await asyncio.open_unix_connection("\0" + bind_address(self.dqlite_id)[1:])
        return dqlite_connection.Connection(reader, writer, deadline_seconds=deadline_seconds)

    async def send_as(self, member: MemberFact, message: bytes) -> None:
        """Send a raft message to the node on behalf of another member. Raises OSError."""
        with closing(await open_socket(self.dqlite_id)) as stream:
            greeting = requests.introduction(member.dqlite_id, member.name)
            await asyncio.get_running_loop().sock_sendall(stream, greeting + message)

    def close(self) -> None:
        if self._request is not None:
            self._request.cancel()
        self._close_connection()

    def _close_connection(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None
