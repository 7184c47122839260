"""Sends membership and role changes to the local node once raft allows them. No other module sends such changes.

A leader may change the membership only after it has committed an entry in its own term, and only one change at a time.
Otherwise two member lists could have majorities with no member in common. The engine rejects a premature change, and
this module waits until it is allowed:

1. The node runs an empty statement. A new leader first appends a barrier entry, and runs no statement before it has
   applied that entry. The statement takes no lock and changes no page.
2. The change is sent to the node. It counts as in progress until the node responds, because a request can wait in the
   socket indefinitely.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import closing

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection, Member, Role
from dbaccessor.dqlite.protocol.wire import Request, RequestType

_ANSWER_SECONDS = 5.0


class ChangeGate:
    """Sends membership and role changes to the local node, once it has committed an entry in its term.

    `connect` returns a new connection to the local node. Its deadline limits the wait for the term's first commit.

    Each change raises NotReady, NotLeader or Refused if nothing was changed, and Indefinite if that is unknown.
    """

    def __init__(self, connect: Callable[[], Awaitable[Connection]]) -> None:
        self._connect = connect
        self._proving = False
        # Awaits the response to the latest change, even after the caller has given up. Ends when the node stops.
        self._answer: asyncio.Task[wire.Empty] | None = None

    def is_changing(self) -> bool:
        """Return whether a change is in progress."""
        return self._proving or (self._answer is not None and not self._answer.done())

    async def members(self) -> tuple[Member, ...]:
        """Return the members once the node has committed their latest change. Raises NotReady or NotLeader."""
        self._require_no_change()
        await self._await_commit_in_term()
        with closing(await self._connect()) as connection:
            return await connection.cluster()

    async def add(self, dqlite_id: int, name: str) -> None:
        """Add a node to the cluster, as a spare."""
        await self._change(Request(RequestType.ADD, (dqlite_id, name)))

    async def assign(self, dqlite_id: int, role: Role) -> None:
        await self._change(Request(RequestType.ASSIGN, (dqlite_id, int(role))))

    async def remove(self, dqlite_id: int) -> None:
        await self._change(Request(RequestType.REMOVE, (dqlite_id,)))

    async def _change(self, request: Request) -> None:
        self._require_no_change()
        self._proving = True
        try:
            await self._await_commit_in_term()
            # Use a connection without a database: libdqlite never closes that database if it stops during a change.
            connection = await self._connect()
            answer = self._answer = asyncio.create_task(connection.ask(request, wire.Empty, math.inf, changes=True))
            answer.add_done_callback(lambda _: connection.close())
            # Retrieve the exception here, or asyncio would log a warning if no caller is still waiting.
            answer.add_done_callback(lambda task: task.cancelled() or task.exception())
        finally:
            self._proving = False
        await asyncio.wait({answer}, timeout=_ANSWER_SECONDS)
        if not answer.done():
            raise errors.Indefinite(f"the membership change was not committed within {_ANSWER_SECONDS:g} s")
        answer.result()

    def _require_no_change(self) -> None:
        if self.is_changing():
            raise errors.NotReady("an earlier membership change has not been committed yet")

    async def _await_commit_in_term(self) -> None:
        with closing(await self._connect()) as connection:
            try:
                await connection.open_database(CONTROLLER)
                await connection.still_leads()
            except (errors.NotReady, errors.Refused) as error:
                raise errors.NotReady(f"the leader has not yet committed an entry in its term: {error}") from error
