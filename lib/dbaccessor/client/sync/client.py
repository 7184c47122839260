"""What the threads of one process share to reach a cluster: the search for the leader, and the open links.

A statement runs in its caller's thread. Only what is rare goes to the asynchronous client, on a thread of its own: the
search for the leader, and a confirmation that did not succeed beside the read.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable
from concurrent.futures import CancelledError, Future
from typing import TypeVar

from dbaccessor import errors
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.leader_check import Confirmer
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.aio.transaction import PULSE_SECONDS
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.client.instruments import Namespace
from dbaccessor.client.sync import dialing, loop_thread, shield
from dbaccessor.client.sync.commit_queue import Turns
from dbaccessor.client.sync.connection import Link, finish
from dbaccessor.client.sync.leader_check import BlockingProof, Voters
from dbaccessor.client.sync.wait_queue import WaitQueue
from dbaccessor.dqlite.protocol.base_connection import Exchange
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.dqlite.workarounds import interrupts
from dbaccessor.network.dial import DialError

_ASK_SECONDS = 0.5
_CLOSED = "this process has closed its connections to the cluster"

_T = TypeVar("_T")


class Client:
    """Thread-safe. It does not survive a fork: a child makes its own. Deadlines are times of `time.monotonic`.

    `trouble` returns why this machine's member is down, or "". That is added to the error if no leader is found.
    """

    def __init__(self, connector: OutsideConnector, trouble: Callable[[], str] = str) -> None:
        self.connector = connector
        self._trouble = trouble
        self._pid = os.getpid()
        self._confirmer = Confirmer(connector)
        self.databases = Databases(connector, self._confirmer, defaultdict(Namespace))
        self.turns: defaultdict[Hashable, Turns] = defaultdict(Turns)
        # For each database, the threads that wait for its write lock.
        self.lock_queues: defaultdict[str, WaitQueue] = defaultdict(WaitQueue)
        # For each database, a function that tells whether a link's write lock belongs to a lost transaction.
        self.lock_claims: dict[str, Callable[[Link], bool]] = {}
        self._voters = Voters(connector.dialer)
        self._lock = threading.RLock()  # The garbage collector may end a transaction while this thread holds it.
        # By database, and by whether they may write. The leader interrupts only links that never write.
        self._idle: defaultdict[tuple[str, bool], list[Link]] = defaultdict(list)
        # The links with an open transaction, each with the time for which it may be idle.
        self._writing: dict[Link, float] = {}
        self._closed = threading.Event()
        self._submitting = threading.RLock()
        self._loop_thread = loop_thread.LoopThread("dbaccessor-client")
        self._loop = self._loop_thread.loop
        self._heartbeat = threading.Thread(target=self._keep_links, name="dbaccessor-heartbeat", daemon=True)
        self._heartbeat.start()

    def require_open(self) -> None:
        if self._closed.is_set():
            raise errors.Refused(_CLOSED)

    def submit(self, work: Callable[[], Awaitable[_T]]) -> Future[_T]:
        """Run `work` on the client's event loop. It must have a deadline."""

        async def run() -> _T:
            return await work()

        with self._submitting:
            self.require_open()
            return asyncio.run_coroutine_threadsafe(run(), self._loop)

    def call(self, work: Callable[[], Awaitable[_T]]) -> _T:
        """Do what `submit` does, and wait for the result."""
        return shield.run(lambda: self._call(work))

    def _call(self, work: Callable[[], Awaitable[_T]]) -> _T:
        try:
            return loop_thread.result(self.submit(work))
        except CancelledError:
            raise errors.Refused(_CLOSED) from None

    def take(self, database: str, writes: bool, deadline: float) -> Link:
        """Return an idle or new link to the leader. Raises NotReady, NotLeader or NoDatabase."""
        with self._lock:
            idle = self._idle[database, writes]
            while idle:
                link = idle.pop()
                if link.dialled_as == self.connector.identity:
                    return link
                link.close()
        link = shield.run(lambda: self._dial(database, deadline))
        finish(link.prepare(database, writes=writes, deadline_seconds=deadline - time.monotonic()))
        return link

    def take_recent(self, database: str, seconds: float) -> Link | None:
        """Return an idle link that may write, if its node has answered within so many seconds."""
        with self._lock:
            idle = self._idle[database, True]
            if (
                idle
                and time.monotonic() - idle[-1].used_at < seconds
                and idle[-1].dialled_as == self.connector.identity
            ):
                return idle.pop()
        return None

    def release(self, link: Link, database: str, writes: bool) -> None:
        """Keep a link that has no open transaction for the next caller."""
        with self._lock:
            self._writing.pop(link, None)
            if self._closed.is_set():
                link.close()
            elif link.usable:
                self._idle[database, writes].append(link)

    def keep_alive(self, link: Link, idle_limit_seconds: float) -> None:
        """Send heartbeats for the link's transaction until `release`, so that it may keep the write lock."""
        with self._lock:
            self._writing[link] = idle_limit_seconds

    def distrust(self, leader: str) -> None:
        """Close the idle links to a node that has failed on another link."""
        self._close_idle(lambda link: link.name == leader)

    def proof(self) -> BlockingProof:
        """Return what confirms the reads of one session."""

        def ask_afterwards(link: Exchange, members: tuple[Member, ...], deadline: float) -> None:
            self.call(lambda: self._confirmer.ask_voters(link, members, deadline))

        return BlockingProof(self.connector, self._voters, self._confirmer, ask_afterwards)

    def close(self) -> None:
        """End the threads, and close the idle links. A transaction that is open can still end."""

        async def close() -> None:
            self.databases.close()
            self._confirmer.close()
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
        self._close_idle(lambda _: True)
        self._voters.close()

    def _dial(self, database: str, deadline: float) -> Link:
        try:
            name = self._call(lambda: self.connector.find_leader(deadline=deadline))
        except errors.NotReady as error:
            if trouble := self._trouble():
                raise errors.NotReady(f"{error}; {trouble}") from error
            raise
        # Opening would create a misspelled database, which no backup would contain.
        self._call(lambda: self.databases.require(database, deadline))
        dialer, token = self.connector.dialer, interrupts.new_token()
        caller = dialer.caller
        try:
            stream = dialing.open_socket(dialer, caller, name, "client", token)
            return Link(stream, name, caller, self._find_leader, token)
        except DialError as error:
            raise errors.NotReady(f"no leader could be reached: {error}") from error

    def _find_leader(self) -> str:
        try:
            return self.call(lambda: self.connector.leader_name(deadline=time.monotonic() + _ASK_SECONDS))
        except errors.Refused:  # The client is closed. The pending request must not be reported as refused.
            return ""

    def _keep_links(self) -> None:
        while not self._closed.wait(PULSE_SECONDS):
            loop_thread.stay_in(self._pid)
            with self._lock:
                writing = self._writing.copy()
            for link, idle_limit_seconds in writing.items():
                link.beat(idle_limit_seconds)
                if not link.usable:
                    self._writing.pop(link, None)
            self._close_idle(lambda link: time.monotonic() - link.used_at > pool.IDLE_SECONDS)

    def _close_idle(self, is_meant: Callable[[Link], bool]) -> None:
        with self._lock:
            for idle in list(self._idle.values()):
                for link in list(filter(is_meant, idle)):
                    idle.remove(link)
                    link.close()
