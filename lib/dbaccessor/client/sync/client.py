"""The leader search and open connections that all threads of a process share for one cluster.

A statement runs in its caller's thread. Only rare operations use the asyncio client, which has its own thread:
searching for the leader, and confirming a read that could not be confirmed concurrently.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from concurrent.futures import CancelledError, Future

from dbaccessor import errors
from dbaccessor.client import write_window
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.client.aio.transaction import PULSE_SECONDS
from dbaccessor.client.connectors import MemberRemoved, OutsideConnector, UnsupportedLeader
from dbaccessor.client.instruments import Namespace
from dbaccessor.client.sync import dialing, loop_thread, shield
from dbaccessor.client.sync.connection import SyncConnection, run_blocking
from dbaccessor.client.sync.leader_check import SyncLeaderCheck, Voters
from dbaccessor.client.sync.transaction import SyncTransaction
from dbaccessor.client.sync.wait_queue import WaitQueue
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.network.dial import DialError, RefusedByPeer
from dbaccessor.state.hint_socket import HasDatabase
from dbaccessor.support import blocking

_ASK_SECONDS = 0.5
_CREATION_PAUSE_SECONDS = 0.1
_CLOSED = "this process has closed its connections to the cluster"


class Client:
    """The connections, queues and background threads that one process has for one cluster.

    Thread-safe. It does not survive a fork, so a child creates its own. Deadlines use `time.monotonic`.

    `trouble` returns why the local member is down, or "", and is added to the error if no leader is found.
    `is_being_created` returns whether that member is about to create a database, and may block.
    """

    def __init__(
        self,
        connector: OutsideConnector,
        trouble: Callable[[], str] = lambda: "",
        is_being_created: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.connector = connector
        self._trouble = trouble
        self._is_being_created = is_being_created
        self._pid = os.getpid()
        self._leader_check = AsyncLeaderCheck(connector)
        self.databases = Databases(connector, self._leader_check, defaultdict(Namespace))
        window = write_window.WriteWindow()
        self._window = window
        # For each database, the threads whose write needs a connection for one round trip.
        self.autocommit_queues: defaultdict[str, WaitQueue] = defaultdict(lambda: WaitQueue(window.size))
        # For each database, the threads that wait for its write lock.
        self.lock_queues: defaultdict[str, WaitQueue] = defaultdict(WaitQueue)
        # For each database, the transaction that most recently acquired its write lock.
        self.lock_holders: dict[str, SyncTransaction] = {}
        self._voters = Voters(connector.dialer)
        self._lock = threading.RLock()  # The garbage collector may end a transaction while this thread holds it.
        # Keyed by database and by whether they may write. The leader only interrupts connections that never write.
        self._idle: defaultdict[tuple[str, bool], list[SyncConnection]] = defaultdict(list)
        # The connections with an open transaction, each with its idle timeout.
        self._writing: dict[SyncConnection, float] = {}
        self._closed = threading.Event()
        self._submitting = threading.RLock()
        self._loop_thread = loop_thread.LoopThread("dbaccessor-client")
        self._loop = self._loop_thread.loop
        self._heartbeat = threading.Thread(target=self._keep_connections, name="dbaccessor-heartbeat", daemon=True)
        self._heartbeat.start()

    def require_open(self) -> None:
        if self._closed.is_set():
            raise errors.Refused(_CLOSED)

    async def require_database(self, database: str, deadline: float) -> None:
        """Raise NoDatabase unless the database exists. For an application, the leader checks the name instead."""
        if self.connector.is_application or database == CONTROLLER:
            return
        if await self.connector.is_confirmed_by_member(HasDatabase(database), deadline=deadline):
            return
        try:
            await self.databases.require(database, deadline)
        except (UnsupportedLeader, MemberRemoved):
            raise
        except errors.Refused as error:
            while await blocking.call(lambda: self._is_being_created(database)):
                if time.monotonic() + _CREATION_PAUSE_SECONDS >= deadline:
                    problem = f"the member has not created database {database!r} yet"
                    raise errors.NotReady(f"{problem}: run `dbaccessor ready` to see why") from error
                await asyncio.sleep(_CREATION_PAUSE_SECONDS)
            await self.databases.require(database, deadline)

    def submit[T](self, work: Callable[[], Awaitable[T]]) -> Future[T]:
        """Run `work` on the client's event loop. It must have a deadline."""

        async def run() -> T:
            return await work()

        with self._submitting:
            self.require_open()
            return asyncio.run_coroutine_threadsafe(run(), self._loop)

    def call[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Call `submit`, and wait for the result."""
        return shield.run(lambda: self._call(work))

    def _call[T](self, work: Callable[[], Awaitable[T]]) -> T:
        try:
            return loop_thread.result(self.submit(work))
        except CancelledError:
            raise errors.Refused(_CLOSED) from None

    def acquire(self, database: str, writes: bool, deadline: float, *, is_extra: bool = False) -> SyncConnection:
        """Return an idle or new connection to the leader. Raises NotReady, NotLeader or NoDatabase.

        With `is_extra`, a new connection is optional, and this may raise ExtraConnectionRefused.
        """
        with self._lock:
            idle = self._idle[database, writes]
            while idle:
                connection = idle.pop()
                if connection.caller_identity == self.connector.identity:
                    return connection
                connection.close()
        connection = shield.run(lambda: self._dial(database, deadline, is_extra))
        run_blocking(connection.prepare(database, writes=writes, deadline_seconds=deadline - time.monotonic()))
        return connection

    def release(self, connection: SyncConnection, database: str, writes: bool) -> None:
        """Keep a connection that has no open transaction for the next caller."""
        connection.slow_log.end_transaction()
        with self._lock:
            self._writing.pop(connection, None)
            if self._closed.is_set() or time.monotonic() >= connection.expires_at:
                connection.close()
            elif connection.usable:
                self._idle[database, writes].append(connection)

    def keep_alive(self, connection: SyncConnection, idle_limit_seconds: float) -> None:
        """Send heartbeats for the connection's transaction until `release`, so that it may keep the write lock."""
        with self._lock:
            self._writing[connection] = idle_limit_seconds
        if connection.announced_limit_seconds != idle_limit_seconds and self.connector.dialer.program is not None:
            connection.beat(idle_limit_seconds)

    def discard_connections_to(self, leader: str) -> None:
        """Close the idle connections to a node that has failed on another connection."""
        self._close_idle(lambda connection: connection.name == leader)

    def leader_check(self) -> SyncLeaderCheck:
        """Return a new leader check, which confirms the reads of one session."""

        def ask_afterwards(connection: BaseConnection, members: tuple[Member, ...], deadline: float) -> None:
            self.call(lambda: self._leader_check.ask_voters(connection, members, deadline))

        return SyncLeaderCheck(self.connector, self._voters, self._leader_check, ask_afterwards)

    def close(self) -> None:
        """Stop the threads and close the idle connections. Open transactions can still finish."""

        async def close() -> None:
            self.databases.close()
            self._leader_check.close()
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, asyncio.sleep(0), return_exceptions=True)

        with self._submitting:
            closing = self.submit(close)
            self._closed.set()
        loop_thread.result(closing)
        self._loop_thread.stop()
        self._heartbeat.join()
        for connection, idle_limit_seconds in self._writing.copy().items():
            connection.beat(idle_limit_seconds, is_last=True)
        self._close_idle(lambda _: True)
        self._voters.close()

    def _dial(self, database: str, deadline: float, is_extra: bool = False) -> SyncConnection:
        try:
            name = self._call(lambda: self.connector.find_leader(deadline=deadline))
        except errors.NotReady as error:
            if trouble := self._trouble():
                raise errors.NotReady(f"{error}; {trouble}") from error
            raise
        # Opening would create a misspelled database, which no backup would contain.
        self._call(lambda: self.require_database(database, deadline))
        dialer = self.connector.dialer
        caller = dialer.caller
        try:
            stream = dialing.open_socket(dialer, caller, name, "client", is_extra)
        except DialError as error:
            self.connector.raise_if_final(error)
            if is_extra and isinstance(error, RefusedByPeer):
                self._window.narrow()
                raise write_window.ExtraConnectionRefused(str(error)) from error
            raise errors.NotReady(f"no leader could be reached: {error}") from error
        connection = SyncConnection(stream, name, caller, self._find_leader)
        if is_extra:
            connection.expires_at = time.monotonic() + write_window.EXTRA_CONNECTION_SECONDS
        return connection

    def _find_leader(self) -> str:
        try:
            return self.call(lambda: self.connector.leader_name(deadline=time.monotonic() + _ASK_SECONDS))
        except errors.Refused:  # The client is closed. The pending request must not be reported as refused.
            return ""

    def _keep_connections(self) -> None:
        while not self._closed.wait(PULSE_SECONDS):
            loop_thread.stay_in(self._pid)
            with self._lock:
                idle_limits = self._writing.copy()
            for connection, idle_limit_seconds in idle_limits.items():
                connection.beat(idle_limit_seconds)
                connection.slow_log.check()
                if not connection.usable:
                    self._writing.pop(connection, None)
                    if (on_lost := connection.on_lost) is not None:
                        on_lost()
            self._close_idle(_is_too_old)

    def _close_idle(self, predicate: Callable[[SyncConnection], bool]) -> None:
        with self._lock:
            for idle in list(self._idle.values()):
                for connection in list(filter(predicate, idle)):
                    idle.remove(connection)
                    connection.close()


def _is_too_old(connection: SyncConnection) -> bool:
    return time.monotonic() > min(connection.used_at + pool.IDLE_SECONDS, connection.expires_at)
