"""A scripted fake Dqlite node for tests of the client. It speaks the wire protocol on socket pairs.

It has no database. Each test gives it a script, which is a function from a request to its response.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import socket
import struct
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.dqlite.protocol import base_connection, batch, pipeline
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network.raft_terms import TermReport
from dbaccessor.sql import marks


@dataclass(frozen=True)
class Request:
    """A received request: its type, and its text (a statement or a name) if it has one."""

    type: int
    text: str


# A script returns bytes, one of the following, or a coroutine that returns any of these later.
END = object()  # Close the connection.
SILENCE = object()  # Send no response, and keep the connection open.


@dataclass(frozen=True)
class Cut:
    """Send these bytes, and close the connection."""

    data: bytes


Script = Callable[[Request], object]


def message(kind: int, body: bytes) -> bytes:
    return struct.pack("<IBBH", len(body) // 8, kind, 0, 0) + body


def words(*values: int) -> bytes:
    return struct.pack(f"<{len(values)}Q", *values)


def text(value: str) -> bytes:
    data = value.encode()
    return data + bytes(8 - len(data) % 8)


def failure(code: int, said: str = "as told") -> bytes:
    return message(0, words(code) + text(said))


def result(last_insert_id: int = 0, rows_affected: int = 0) -> bytes:
    return message(6, words(last_insert_id, rows_affected))


def rows(*values: int, done: bool = True) -> bytes:
    """Encode a result with one column of integers."""
    body = words(1) + text("n") + b"".join(words(1, value) for value in values)
    return message(7, body + (b"\xff" if done else b"\xee") * 8)


# The client sends these statements before and after the ones under test.
_ROUTINE = (pipeline.REFRESH_SQL, "SAVEPOINT one_schema", "RELEASE one_schema")
_ANCHOR = message(7, words(3) + text("n") * 3 + words(0x111, 1, 1, 1) + b"\xff" * 8)
DATABASE = message(4, words(0))
EMPTY = message(8, words(0))


def members(*named: tuple[int, str, int]) -> bytes:
    """Encode members given as (id, name, role). Role 0 is a voter."""
    return message(3, words(len(named)) + b"".join(words(i) + text(name) + words(role) for i, name, role in named))


def leader(dqlite_id: int = 7, name: str = "controller-0-7") -> bytes:
    return message(1, words(dqlite_id) + text(name))


def healthy_leader(asked: Request) -> object:
    """Respond to every request like a healthy leader that is the only voter and has no data."""
    return {3: DATABASE, 8: result(), 9: rows(1), 0: leader(), 16: members((7, "controller-0-7", 0))}.get(
        asked.type, EMPTY
    )


class FakeNode:
    """A fake node that also serves as a Database connector, in which case it is the leader.

    `asked` records the requests from all connections. `script` may be replaced at any time. `others` holds the other
    members' fake nodes by name. `report` produces the response to a terms request, which may be SILENCE or END. If it
    is None, the node does not support that request. `terms_asked` counts terms requests, and `asked_who_leads` counts
    the connector's leader lookups.
    """

    name = "controller-0-7"

    def __init__(self, script: Script = healthy_leader) -> None:
        self.identity: object = "epoch 1"
        self.own_name = ""
        self.silent_nodes: set[str] = set()
        self.report_lag_seconds = 0
        self.stalled_seconds = 0
        self.others: dict[str, FakeNode] = {}
        self.script = script
        self.report: Callable[[], object] | None = None
        self.terms_asked = self.asked_who_leads = 0
        self.asked: list[Request] = []
        self.connections: list[Connection] = []
        self.ended = 0
        self._serving: set[asyncio.Task[None]] = set()
        self._writers: list[asyncio.StreamWriter] = []
        self._unserved: set[socket.socket] = set()

    @property
    def statements(self) -> list[str]:
        return [asked.text for asked in self.asked if asked.type in (RequestType.EXEC_SQL, RequestType.QUERY_SQL)]

    async def connect(self, deadline_seconds: float = 5) -> Connection:
        near, far = socket.socketpair()
        self._unserved.add(far)
        task = asyncio.create_task(self._serve(far))
        self._serving.add(task)
        reader, writer = await asyncio.open_unix_connection(sock=near)
        self.connections.append(
            Connection(reader, writer, deadline_seconds=deadline_seconds, name=self.name, caller_identity=self.identity)
        )
        return self.connections[-1]

    async def to_leader(self, *, deadline: float) -> Connection:
        """Connect to this node. This implements Database's connector interface."""
        if asyncio.get_running_loop().time() >= deadline:
            raise errors.NotReady("too late for the fake node")
        return await self.connect()

    def hang_up(self) -> None:
        pass

    async def leader_name(self, *, deadline: float) -> str:
        self.asked_who_leads += 1
        return self.name

    async def to_member(self, name: str, *, deadline: float) -> Connection:
        if name not in self.others:
            raise errors.NotReady(f"no fake node is {name}")
        return await self.others[name].connect()

    async def to_terms(self, name: str, *, deadline: float) -> FakeTerms:
        if name not in self.others or self.others[name].report is None:
            raise errors.NotReady(f"{name} tells no terms")
        return FakeTerms(self.others[name])

    async def close(self) -> None:
        for connection in self.connections:
            connection.close()
        for task in self._serving:
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)
        for far in self._unserved:
            far.close()
        for writer in self._writers:
            # close() could hang on unsent data that nobody will read. A transport that was closed with pending data,
            # and has since flushed it, no longer has a loop, which makes abort() raise on Python 3.12.
            with contextlib.suppress(AttributeError):
                writer.transport.abort()

    async def __aenter__(self) -> FakeNode:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _serve(self, far: socket.socket) -> None:
        reader, writer = await asyncio.open_unix_connection(sock=far)
        self._unserved.discard(far)
        self._writers.append(writer)
        try:
            assert await reader.readexactly(8) == words(1)
            while True:
                count, kind, _schema, _extra = struct.unpack("<IBBH", await reader.readexactly(8))
                body = await reader.readexactly(8 * count)
                sql = _text_of(kind, body).removesuffix(batch.AFTER_WRITE)
                sql = "COMMIT" if sql.startswith(batch.BEFORE_COMMIT) else sql
                asked = Request(kind, sql.replace(f"; {pipeline.REFRESH_SQL}", ""))
                if asked.text in _ROUTINE:
                    writer.write(result())
                    continue
                if asked.text in (base_connection.DECLARE_READER, base_connection.DECLARE_WRITER):
                    writer.write(rows(1))
                    continue
                if asked.text == base_connection.PROTOCOL_QUERY:  # This node runs no series.
                    writer.write(rows(0))
                    continue
                if asked.text in (marks.NEWEST, marks.FIND):  # An anchor exists, but is gone by the time it is needed.
                    writer.write(_ANCHOR if asked.text == marks.NEWEST else rows())
                    continue
                if asked.text.startswith(f"INSERT INTO {marks.MARKS}"):
                    asked = Request(kind, "COMMIT")
                self.asked.append(asked)
                answer = self.script(asked)
                if inspect.iscoroutine(answer):
                    answer = await answer
                if answer is END:
                    return
                if isinstance(answer, Cut):
                    writer.write(answer.data)
                    return
                if answer is not SILENCE:
                    assert isinstance(answer, bytes)
                    writer.write(answer)
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            self.ended += 1
            writer.close()


class FakeTerms:
    """The link that queries a fake node for its terms."""

    def __init__(self, node: FakeNode) -> None:
        self.closed = False
        self._node = node

    def ask(self, told: Callable[[TermReport | None], None], *, deadline_seconds: float) -> bool:
        if self.closed:
            return False
        self._node.terms_asked += 1
        word = self._node.report() if self._node.report is not None else END
        if isinstance(word, TermReport):
            asyncio.get_running_loop().call_soon(told, word)
        else:
            asyncio.get_running_loop().call_later(deadline_seconds if word is SILENCE else 0, told, None)
            self.closed = True
        return True

    def close(self) -> None:
        self.closed = True


def _text_of(kind: int, body: bytes) -> str:
    start = {3: 0, 8: 8, 9: 8, 12: 8}.get(kind)
    return "" if start is None else body[start:].split(b"\0", 1)[0].decode()


Play = Callable[[FakeNode, Connection], Awaitable[None]]


def hold(play: Play, script: Script = healthy_leader) -> None:
    async def run() -> None:
        async with FakeNode(script) as node:
            await play(node, await node.connect())

    asyncio.run(run())


PlayDatabase = Callable[[FakeNode, Database], Awaitable[None]]


def hold_database(play: PlayDatabase) -> None:
    async def run() -> None:
        async with FakeNode() as node:
            database = Database(node, "data")
            await play(node, database)
            database.close()

    asyncio.run(run())


def always(answer: object) -> Script:
    return lambda asked: answer
