"""Pools connections to one database on the leader, and lends each to one caller at a time.

Both the number of connections and the number of waiting callers are limited. If the queue is full, the database is
probably stuck rather than slow, so the next caller gets Overloaded immediately.

A `ConnectionBudget` limits the total number of connections in a process's pools. A connection serves only one database,
and the leader accepts only 384 clients (`dbaccessor.member.proxy.proxy`). If hundreds of databases were used within a
few seconds, their idle connections would take all of those slots, and if they all dialled concurrently, most of their
TLS handshakes would time out.

The `controller` and `leases` databases are exempt from the budget, so they never wait for other databases.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from dbaccessor import errors
from dbaccessor.client import instruments, retry, write_window
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network import local_writers

MAX_WAITING = 256
DIALS_AT_ONCE = 8
# The followers share this many idle connections. The leader's remaining slots are for connections in use.
MAX_IDLE = 256

# Close a connection that has been idle for this long. If its node has died meanwhile, a request on it would hang
# instead of going to the new leader. Also, a leader accepts only a limited number of connections.
IDLE_SECONDS = 5.0

# While a request is unanswered, the pool polls the other controllers to find out whether the node is still the leader.
# These are the polling interval and the timeout for each poll.
_ASK_PAUSE_SECONDS = 0.1
_ASK_SECONDS = 0.5
# A statement may run for minutes, but if its node is not reported as leader for this long, it is frozen or partitioned.
_LEADERLESS_SECONDS = 10.0


# The pool calls this function before it opens a connection, and passes the deadline. The function raises an error if
# the database must not be opened.
type Gate = Callable[[float], Awaitable[None]]


def is_lost(other_leader: str, unconfirmed_seconds: float) -> bool:
    """Return whether to abandon an unresponsive node that was last reported as leader `unconfirmed_seconds` ago."""
    return bool(other_leader) or unconfirmed_seconds > _LEADERLESS_SECONDS


class ConnectionBudget:
    """Limits the concurrent dials and idle connections of several pools.

    Shared by the pools of all databases that can be deleted. `controllers` returns the number of controllers.
    """

    def __init__(self, controllers: Callable[[], int] = lambda: 1) -> None:
        self._controllers = controllers
        self._dials = asyncio.Semaphore(DIALS_AT_ONCE)
        # The idle connections, oldest first, each with the function that makes its pool close it.
        self._idle: dict[Connection, Callable[[], None]] = {}

    async def dial(self, connector: Connector, deadline: float, *, is_extra: bool = False) -> Connection:
        """Wait for a dial slot, and return a new connection to the leader. Raises NotReady."""
        async with retry.in_time(
            deadline, "no leader could be reached in time: other databases are also waiting for one"
        ):
            await self._dials.acquire()
        try:
            if not is_extra:
                return await connector.to_leader(deadline=deadline)
            connection = await connector.extra_to_leader(deadline=deadline)
            connection.expires_at = connection.now() + write_window.EXTRA_CONNECTION_SECONDS
            return connection
        finally:
            self._dials.release()

    def add_idle(self, connection: Connection, close: Callable[[], None]) -> None:
        """Count this connection as idle. If that makes too many, close the one that has been idle longest."""
        self._idle[connection] = close
        if len(self._idle) > MAX_IDLE // max(1, self._controllers() - 1):
            self._idle.pop(next(iter(self._idle)))()

    def remove_idle(self, connection: Connection) -> None:
        self._idle.pop(connection, None)


class Pool:
    """Keeps at most `size` connections to the database `name`. `what` is a noun for error messages, such as "reads".

    Pools that share a `budget` have combined limits. If the callers never write, set `read_only`, so that the node
    interrupts a query that its caller has abandoned.
    """

    def __init__(
        self,
        connector: Connector,
        name: str,
        size: int,
        what: str,
        gate: Gate | None = None,
        budget: ConnectionBudget | None = None,
        *,
        read_only: bool = False,
    ) -> None:
        self._connector = connector
        self._budget = budget or ConnectionBudget()
        self._gate = gate
        self._name = name
        self._noun = what
        self._read_only = read_only
        self._slots = asyncio.Semaphore(size)
        self._waiting = 0
        self._idle: list[tuple[Connection, float]] = []  # Each with the time when it became idle, oldest first.
        self._idle_timer: asyncio.TimerHandle | None = None
        self._monitors: dict[Connection, asyncio.Task[None]] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self.closed = False
        self.measured = instruments.Namespace()  # Metrics that are not exported. `Database.measure` replaces them.

    @property
    def stalled_seconds(self) -> int:
        return self._connector.stalled_seconds

    def deadline(self, seconds: float) -> float:
        """Return the event loop's time `seconds` from now.

        Raises Refused if the pool belongs to another event loop, because waiting for a connection would then hang.
        """
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            if self._loop is not None and not self._loop.is_closed():
                raise errors.Refused(
                    f"this handle to {self._name} belongs to another event loop: from this thread, call"
                    " asyncio.run_coroutine_threadsafe(…, loop) with that loop"
                )
            self._loop = loop
        return loop.time() + seconds

    async def enter(self, deadline: float, hint: str = "") -> None:
        """Wait until fewer than `size` callers are between `enter` and `leave`. Raises NotReady or Overloaded."""
        if not self._slots.locked():
            await self._slots.acquire()
            return
        if self._waiting >= MAX_WAITING:
            raise errors.Overloaded(f"{self._waiting} {self._noun} are already waiting for {self._name}")
        self._waiting += 1
        self.measured.queue += 1
        try:
            async with retry.in_time(deadline, f"other {self._noun} on {self._name} did not finish in time{hint}"):
                await self._slots.acquire()
        finally:
            self._waiting -= 1
            self.measured.queue -= 1

    def leave(self) -> None:
        self._slots.release()

    async def acquire(self, deadline: float, *, is_extra: bool = False) -> Connection:
        """Return an idle connection, or a new one with the database open. Raises NotReady or NotLeader."""
        while self._idle:
            connection, idle_since = self._idle.pop()
            self._budget.remove_idle(connection)
            is_fresh = asyncio.get_running_loop().time() - idle_since <= IDLE_SECONDS
            is_ours = connection.caller_identity == self._connector.identity
            if is_fresh and connection.usable and is_ours and connection.name not in self._connector.silent_nodes:
                return connection
            if is_fresh:
                self.drop(connection)
            else:
                connection.close()  # It has expired but is not broken, and `drop` would count it in the metrics.
        if self.closed:
            raise errors.NotReady(
                f"this handle to {self._name} is closed because its node stopped or the database was deleted: get a new"
                " handle"
            )
        if self._gate is not None:
            await self._gate(deadline)
        connection = await self._budget.dial(self._connector, deadline, is_extra=is_extra)
        connection.on_slow = lambda: self._start_monitor(connection)
        await connection.prepare(self._name, writes=not self._read_only, deadline_seconds=retry.left(deadline))
        self._connector.silent_nodes.discard(connection.name)
        self.measured.connections += 1
        return connection

    def release(self, connection: Connection) -> None:
        """Keep the connection for the next user, or drop it if an error has made it unusable."""
        connection.slow_log.end_transaction()
        if not connection.usable or self.closed:
            self.drop(connection)
            return
        loop = asyncio.get_running_loop()
        if loop.time() >= connection.expires_at:
            connection.close()
        else:
            self._idle.append((connection, loop.time()))
            self._budget.add_idle(connection, self._close_oldest)
            if self._idle_timer is None:
                self._idle_timer = loop.call_later(IDLE_SECONDS, self._close_expired)

    async def use[T](self, deadline: float, action: Callable[[Connection], Awaitable[T]]) -> T:
        """Return the result of `action` on a connection. After any error except Refused, close the connection."""
        await self.enter(deadline)
        try:
            connection = await self.acquire(deadline)
            try:
                return await action(connection)
            except errors.Refused:
                raise
            except BaseException:
                connection.close()
                raise
            finally:
                self.release(connection)
        finally:
            self.leave()

    def drop(self, connection: Connection) -> None:
        connection.close()
        self.measured.replaced += 1

    def close(self) -> None:
        """Close the idle connections. Connections in use are closed when they are released."""
        self.closed = True
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        while self._idle:
            self._close_oldest()
        for task in self._monitors.values():
            task.cancel()

    def _close_oldest(self) -> None:
        connection, _ = self._idle.pop(0)
        self._budget.remove_idle(connection)
        connection.close()

    def _close_expired(self) -> None:
        loop = asyncio.get_running_loop()
        self._idle_timer = None
        while self._idle and (due := self._idle[0][1] + IDLE_SECONDS) <= loop.time():
            self._close_oldest()
        if self._idle:
            self._idle_timer = loop.call_at(due, self._close_expired)

    def _start_monitor(self, connection: Connection) -> None:
        # Use at most one task per connection. With a slow disk every request ends up here, and tasks would pile up.
        if connection not in self._monitors:
            task = asyncio.get_running_loop().create_task(self._monitor_slow_request(connection))
            self._monitors[connection] = task
            task.add_done_callback(lambda _: self._monitors.pop(connection))

    async def _monitor_slow_request(self, connection: Connection) -> None:
        if self._read_only:
            with local_writers.delaying_stop(self._connector.own_name):
                await self._close_if_deposed(connection)
        else:
            await self._close_if_deposed(connection)

    async def _close_if_deposed(self, connection: Connection) -> None:
        """Monitor a connection whose node is not responding, and close it as soon as another node is the leader.

        The node may be frozen or partitioned. A leader that is merely busy keeps its connection.

        When the connection closes, the waiting caller immediately gets the error that it would have got at its
        deadline. The pools also stop using their idle connections to this node, which would be just as unresponsive.
        """
        loop = asyncio.get_running_loop()
        led_at = loop.time()
        while connection.waiting:
            connection.slow_log.check()
            leader = await self._connector.leader_name(deadline=loop.time() + _ASK_SECONDS)
            if leader == connection.name:
                led_at = loop.time()
                connection.led_at = max(connection.led_at, led_at - self._connector.report_lag_seconds)
            elif is_lost(leader, loop.time() - led_at):
                self._connector.silent_nodes.add(connection.name)
                connection.close()
                return
            await asyncio.sleep(_ASK_PAUSE_SECONDS)
