"""Lets open transactions finish before a planned leadership transfer, and makes new ones wait.

A new transaction waits because the response to its BEGIN is held back, even if the BEGIN was already in the node's
queue. After the transfer, its first statement fails, and clients of every version start again on the new leader.
Queries and single-round-trip writes, such as lease renewals, are never held, because clients retry them transparently.

An open transaction may itself be waiting for a new one on a second database, which the leader cannot detect. A
transaction that stays open for `PATIENCE_SECONDS` is therefore *overdue*, and new ones may begin until it ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable
from typing import Final, Protocol

from dbaccessor.dqlite.protocol.unanswered import Activity
from dbaccessor.member.proxy.proxy_thread import ProxyThread
from dbaccessor.network import local_writers
from dbaccessor.network.dial import Dialer
from dbaccessor.network.tls_stream import Stream
from dbaccessor.support import transports

log = logging.getLogger(__name__)

# Half of Docker's stop timeout, and half of a client's default wait for the write lock.
DRAIN_SECONDS: Final = 5.0
PATIENCE_SECONDS: Final = 1.0
# The time allowed for the transfer when another member has requested the drain.
_TRANSFER_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.01
_DRAINED: Final = b"."


class Client(Protocol):
    """A connection through the proxy, or a transaction of this process."""

    @property
    def activity(self) -> Activity: ...

    @property
    def is_held(self) -> bool:
        """Return whether its transaction has begun on the node, and is waiting for `resume`."""

    def resume(self) -> None: ...


class Drain:
    """Drains the local node. `connections` returns the proxy's clients, and `name` the node's raft name."""

    def __init__(
        self, thread: ProxyThread, connections: Callable[[], Iterable[Client]], name: Callable[[], str]
    ) -> None:
        self.reason: str | None = None
        """What the drain is waiting for, or None if it is not waiting. Any thread may read this."""
        self.began_at = 0.0
        """When the latest drain began, by the wall clock."""
        self._thread = thread
        self._connections = connections
        self._name = name
        self._drained_name = ""
        self._users: set[object] = set()  # A leave and the role manager may transfer leadership at the same time.
        self._wait_task: asyncio.Task[None]

    def is_active(self) -> bool:
        return bool(self._users)

    @contextlib.asynccontextmanager
    async def drained(self) -> AsyncIterator[None]:
        """Run the block once no transaction is open, or at the deadline. New ones wait until the block ends.

        Use this on any event loop.
        """
        user = object()
        try:
            await self._thread.call(self._enter(user))
            yield
        finally:
            with contextlib.suppress(RuntimeError):  # The proxy has stopped.
                self._thread.loop.call_soon_threadsafe(self._leave, user)

    async def finish_own_transactions(self) -> None:
        """Wait for this process's open transactions, without holding back new ones. This is for followers."""
        name = self._name()
        transactions = local_writers.of_member(name)
        self.began_at = time.time()
        await wait_until_idle(lambda: transactions & local_writers.of_member(name), self._set_reason)

    async def serve(self, stream: Stream) -> None:
        """Stay drained until the member that has called `drained_leader` closes its connection. Raises OSError."""
        async with self.drained():
            await stream.write(_DRAINED)
            with contextlib.suppress(TimeoutError, EOFError):
                await asyncio.wait_for(stream.read_exactly(1), _TRANSFER_SECONDS)

    async def _enter(self, user: object) -> None:
        if not self._users:
            self.began_at = time.time()
            self._drained_name = self._name()
            local_writers.draining_nodes.add(self._drained_name)
            self._wait_task = self._thread.start_connection_task(
                wait_until_idle(self._clients, self._set_reason), lambda: None
            )
        self._users.add(user)
        try:
            await asyncio.wait({self._wait_task})
        except asyncio.CancelledError:
            self._leave(user)  # The caller's own `_leave` may have run before this method.
            raise

    def _leave(self, user: object) -> None:
        if self._users == {user}:
            self._wait_task.cancel()
            local_writers.draining_nodes.discard(self._drained_name)
            for client in self._clients():
                client.resume()
        self._users.discard(user)

    def _clients(self) -> list[Client]:
        return [*self._connections(), *local_writers.of_member(self._drained_name)]

    def _set_reason(self, reason: str | None) -> None:
        self.reason = reason


async def wait_until_idle(clients: Callable[[], Collection[Client]], show: Callable[[str | None], None]) -> None:
    """Wait until every client is idle or held, or until the deadline. `show` is called with the reason for waiting."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + DRAIN_SECONDS
    overdue_at = clock() + PATIENCE_SECONDS
    overdue: set[Client] = set()
    try:
        while active := {client for client in clients() if client.activity is not Activity.IDLE and not client.is_held}:
            now = clock()
            description = (
                f"{len(active)} open {'transaction or query' if len(active) == 1 else 'transactions or queries'}"
            )
            if now >= deadline:
                log.warning("%s did not finish within %g s, and may fail", description, DRAIN_SECONDS)
                return
            show(f"waiting for {description} to finish, for at most {deadline - now:.1f} s more")
            overdue = active if now >= overdue_at and not overdue else overdue & active
            # A transaction that began just before the deadline could not finish.
            if overdue and now < deadline - PATIENCE_SECONDS:
                overdue_at = now + PATIENCE_SECONDS
                _resume_for(overdue, clients())
            await asyncio.sleep(_POLL_SECONDS)
    finally:
        show(None)


def _resume_for(overdue: Collection[Client], clients: Iterable[Client]) -> None:
    """Resume the transactions that the overdue ones may be waiting for.

    An overdue reader does not release other readers, because overlapping readers would keep the node busy forever.
    """
    activities = {client.activity for client in overdue}
    for client in clients:
        if Activity.WRITING in activities or (Activity.READING in activities and client.activity is Activity.WRITING):
            client.resume()


@contextlib.asynccontextmanager
async def drained_leader(dialer: Dialer, leader: str) -> AsyncIterator[None]:
    """Run the block while `leader` is drained. If it refuses, run the block anyway."""
    with contextlib.ExitStack() as stack:
        try:
            reader, writer = await dialer.open_stream(leader, "drain")
            stack.callback(transports.abort, writer.transport)
            await asyncio.wait_for(reader.readexactly(len(_DRAINED)), DRAIN_SECONDS + dialer.timing.ask_seconds)
        except (OSError, EOFError) as error:
            log.info("%s did not wait for its open transactions: %r", leader, error)
        yield
