"""Lets the open transactions finish before a planned transfer of leadership, and makes new ones wait.

A new transaction waits because the answer to its BEGIN is held back. That includes a BEGIN that was already in the
node's queue. After the transfer, its first statement fails, and clients of every version begin again on the next
leader. Queries and writes of one round trip, such as lease renewals, are never held: a client repeats them unnoticed.

An open transaction may itself wait for a new one, on a second database. The leader cannot see that. So a transaction
that stays open for `PATIENCE_SECONDS` is *overdue*, and new ones may begin until it has ended.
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

# Half of the time that Docker gives a container to stop, and of a client's default wait for the write lock.
DRAIN_SECONDS: Final = 5.0
PATIENCE_SECONDS: Final = 1.0
# Another member that has asked for a drain has this long for its transfer.
_TRANSFER_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.01
_DRAINED: Final = b"."


class Client(Protocol):
    """A connection through the proxy, or a transaction of this process."""

    @property
    def activity(self) -> Activity: ...

    @property
    def is_held(self) -> bool:
        """Return whether its transaction has begun on the node, and waits for `resume`."""

    def resume(self) -> None: ...


class Drain:
    """Drains the local node. `connections` returns the proxy's clients, and `name` the node's raft name."""

    def __init__(
        self, thread: ProxyThread, connections: Callable[[], Iterable[Client]], name: Callable[[], str]
    ) -> None:
        self.reason: str | None = None
        """What the drain waits for, None if it does not wait. Any thread may read this."""
        self.began_at = 0.0
        """When the latest drain began, by the wall clock."""
        self._thread = thread
        self._connections = connections
        self._name = name
        self._drained_name = ""
        self._users: set[object] = set()  # A leave and the role manager may transfer leadership at the same time.
        self._waiting: asyncio.Task[None]

    def is_active(self) -> bool:
        return bool(self._users)

    @contextlib.asynccontextmanager
    async def drained(self) -> AsyncIterator[None]:
        """Run the block once no transaction is open, or at the deadline. None begins until the block ends.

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
        """Wait for the transactions that this process has open now. A follower does this, and holds no new ones."""
        name = self._name()
        own = local_writers.of_member(name)
        self.began_at = time.time()
        await wait_until_idle(lambda: own & local_writers.of_member(name), self._show)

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
            self._waiting = self._thread.own(wait_until_idle(self._clients, self._show), lambda: None)
        self._users.add(user)
        try:
            await asyncio.wait({self._waiting})
        except asyncio.CancelledError:
            self._leave(user)  # The caller's own `_leave` may have run before this method.
            raise

    def _leave(self, user: object) -> None:
        if self._users == {user}:
            self._waiting.cancel()
            local_writers.draining_nodes.discard(self._drained_name)
            for client in self._clients():
                client.resume()
        self._users.discard(user)

    def _clients(self) -> list[Client]:
        return [*self._connections(), *local_writers.of_member(self._drained_name)]

    def _show(self, reason: str | None) -> None:
        self.reason = reason


async def wait_until_idle(clients: Callable[[], Collection[Client]], show: Callable[[str | None], None]) -> None:
    """Return when every client is idle or held, or at the deadline. `show` gets the reason for the wait."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + DRAIN_SECONDS
    overdue_at = clock() + PATIENCE_SECONDS
    overdue: set[Client] = set()
    try:
        while active := {client for client in clients() if client.activity is not Activity.IDLE and not client.is_held}:
            now = clock()
            what = f"{len(active)} open {'transaction or query' if len(active) == 1 else 'transactions or queries'}"
            if now >= deadline:
                log.warning("%s did not finish within %g s, and may fail", what, DRAIN_SECONDS)
                return
            show(f"waiting for {what} to finish, for at most {deadline - now:.1f} s more")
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

    A reader lets no other reader in, because overlapping readers would keep the node busy for ever.
    """
    activities = {client.activity for client in overdue}
    for client in clients:
        if Activity.WRITING in activities or (Activity.READING in activities and client.activity is Activity.WRITING):
            client.resume()


@contextlib.asynccontextmanager
async def drained_leader(dialer: Dialer, leader: str) -> AsyncIterator[None]:
    """Run the block while the node `leader` is drained. If it refuses, as 0.4.0 does, run the block all the same."""
    with contextlib.ExitStack() as stack:
        try:
            reader, writer = await dialer.open_stream(leader, "drain")
            stack.callback(transports.abort, writer.transport)
            await asyncio.wait_for(reader.readexactly(len(_DRAINED)), DRAIN_SECONDS + dialer.timing.ask_seconds)
        except (OSError, EOFError) as error:
            log.info("%s did not wait for its open transactions: %r", leader, error)
        yield
