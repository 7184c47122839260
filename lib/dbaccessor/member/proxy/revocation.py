"""Closes accepted connections whose caller has lost its access or is blocking others.

| caller | why its connection is closed |
|---|---|
| a controller that was removed after it connected | it is no longer allowed to connect |
| a client that does not read its response | the read lock of its query blocks every checkpoint of the node |
| a client that is frozen while it holds a write lock | another client is waiting for the lock |
| a client that sends nothing for a long time | it may have an open transaction, which blocks every checkpoint |

TCP cannot detect a frozen client, because the client's kernel still responds. During a transaction, the client's event
loop therefore sends a heartbeat several times a second (`dbaccessor.client.aio.transaction`). A client that was frozen
can reconnect. docs/contribute/patches.md explains the cost of a missed checkpoint.

A silent program keeps its transaction, up to its own limit, if its member reports it as running (`busy_programs`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import msgspec

from dbaccessor.dqlite.engine_guards import HeldLock
from dbaccessor.dqlite.protocol.unanswered import Activity
from dbaccessor.member.proxy import admission, lock_holders
from dbaccessor.member.proxy.busy_programs import Inquiry
from dbaccessor.member.proxy.pump import Pump
from dbaccessor.network import local_writers
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import CLIENT_PURPOSES, Answer, Hello
from dbaccessor.network.tls import tls_contexts
from dbaccessor.support import ticks, write_locks
from dbaccessor.support.write_locks import WriteLock

POLL_SECONDS = 1.0
# Close a connection if its client has not read any of a response for this long. This matches our own clients' default
# timeout for a whole request.
STUCK_SECONDS = 10.0
# Our own clients close an unused connection after 5 s (`dbaccessor.client.aio.pool`), and end a transaction after 10 s
# by default. A client that is silent for this long with no request pending is therefore frozen, cut off or busy, and is
# disconnected.
IDLE_CLIENT_SECONDS = 15.0
# A client loses its write lock if it is silent for FROZEN_SECONDS while another client has waited for _WAIT_SECONDS.
# These checks run every WRITERS_POLL_SECONDS, so a frozen client delays others by less than a second.
WRITERS_POLL_SECONDS = 0.25
FROZEN_SECONDS = 0.6
_WAIT_SECONDS = 0.2
# After this much silence, a heartbeat has been missed, so ask the program's member about it.
_INQUIRY_SECONDS = 0.3


@dataclass(eq=False)
class Accepted:
    """An accepted connection. `peer` is None without TLS. `pump` is set only if the connection leads to the node."""

    ip: str
    hello: Hello
    peer: tls_contexts.Peer | None
    pump: Pump | None = None

    @property
    def is_read_only(self) -> bool:
        return self.peer is not None and self.peer.access is not None and self.peer.access.is_read_only

    def may_be_busy(self) -> bool:
        """Return whether this is a member's program that is silent in a transaction, but within its own limit."""
        pump = self.pump
        if self.hello.program is None or pump is None or pump.pending_responses is None or pump.is_held:
            return False
        if pump.activity is Activity.IDLE or (self.peer is not None and self.peer.access is not None):
            return False
        return (
            _INQUIRY_SECONDS
            <= max(pump.stuck_seconds, pump.pending_responses.idle_seconds)
            < pump.pending_responses.busy_limit_seconds
        )


@dataclass(eq=False)
class Admitted:
    """The accepted connections with the purpose "raft", "client", "terms" or "copy", keyed by their serving tasks.

    `facts` returns the local node's current Answer, and `departed` the ids of the permanently removed controllers. For
    each connection that is closed, `count_and_log` is called with the address, a one-word label and a message.
    `timeout_factor` is greater than 1 on a slow network, and multiplies the time for which a client with a write lock
    may be silent. `dialer` reaches the member of a silent program. `held_locks` returns the write locks of the node
    with a Dqlite id, or of all nodes in this process.
    """

    facts: Callable[[], Awaitable[Answer]]
    departed: Callable[[], frozenset[str]]
    count_and_log: Callable[[str, str, str], None]
    connections: dict[asyncio.Task[None], Accepted] = field(default_factory=dict)
    timeout_factor: float = 1.0
    dialer: Dialer | None = None
    held_locks: Callable[[int | None], list[HeldLock]] = lambda _: []
    _inquiries: dict[Accepted, Inquiry] = field(default_factory=dict)

    def add(self, task: asyncio.Task[None], guest: Accepted) -> None:
        self.connections[task] = guest
        task.add_done_callback(lambda finished_task: self.connections.pop(finished_task, None))

    def pumps(self) -> list[Pump]:
        return [guest.pump for guest in self.connections.values() if guest.pump is not None]

    def count_clients(self) -> int:
        """Return the number of client connections, excluding those of applications."""
        connections = (guest for guest in self.connections.values() if guest.peer is None or guest.peer.access is None)
        return sum(guest.hello.purpose in CLIENT_PURPOSES for guest in connections)

    def add_locks(self, own: Answer) -> Answer:
        """Return the local member's Answer with its `write_locks` and `job_locks`. Any thread may call this."""
        locks = tuple(
            msgspec.structs.replace(holder, database=lock.database, seconds=int(lock.seconds))
            for lock in lock_holders.longest(self.held_locks(own.dqlite_id))
            if (holder := self._find_holder(lock, own)) is not None
        )
        return msgspec.structs.replace(own, write_locks=locks, job_locks=lock_holders.of_jobs())

    def _find_holder(self, lock: HeldLock, own: Answer) -> WriteLock | None:
        """Return the lock's holder, or None if it has just disconnected."""
        if not lock.socket:
            return lock_holders.of_this_process(own.controller_id)
        guests = self.connections.copy().values()
        return next((self._identify(g) for g in guests if g.pump and g.pump.inner_name == lock.socket), None)

    def _identify(self, guest: Accepted) -> WriteLock:
        return lock_holders.of_client(guest.ip, guest.hello, guest.peer, self.dialer.keyring if self.dialer else None)

    async def watch(self) -> None:
        """Close the connections of departed controllers, and of stuck or idle clients. Runs until cancelled."""
        while True:
            await ticks.next_tick(POLL_SECONDS)
            for task, guest in list(self.connections.items()):
                if guest.hello.purpose != "client" or guest.pump is None:
                    continue
                if guest.pump.stuck_seconds >= STUCK_SECONDS:
                    self._disconnect(task, guest, "stuck", f"it has not read any of a response for {STUCK_SECONDS:g} s")
                elif guest.pump.idle_seconds() >= IDLE_CLIENT_SECONDS and not self._is_busy(guest):
                    reason = f"no request was pending, and none arrived for {IDLE_CLIENT_SECONDS:g} s"
                    self._disconnect(task, guest, "idle", reason)
            peers = [guest.peer for guest in self.connections.values() if guest.peer is not None]
            if any(peer.retired or peer.controller_id in self.departed() for peer in peers):
                await self._close_departed()

    async def watch_writers(self) -> None:
        """Disconnect a frozen client if another client is waiting for its write lock. Runs until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                await ticks.next_tick(WRITERS_POLL_SECONDS)
                self._update_inquiries(group)
                self._end_frozen_writers(FROZEN_SECONDS * self.timeout_factor)

    def _update_inquiries(self, group: asyncio.TaskGroup) -> None:
        silent = {guest for guest in self.connections.values() if guest.may_be_busy()}
        for guest in self._inquiries.keys() - silent:
            self._inquiries.pop(guest).close()
        for guest in silent - self._inquiries.keys():
            if self.dialer is not None and guest.hello.program is not None:
                self._inquiries[guest] = Inquiry(
                    self.dialer, guest.hello.program, FROZEN_SECONDS * self.timeout_factor, group
                )

    def _is_busy(self, guest: Accepted) -> bool:
        return guest in self._inquiries and self._inquiries[guest].is_busy

    def _end_frozen_writers(self, limit_seconds: float) -> None:
        clients = [
            (t, g, g.pump, g.pump.pending_responses)
            for t, g in self.connections.items()
            # A read-only client never gets the lock, so no writer must lose it for that client's sake.
            if g.pump and g.pump.pending_responses and not g.is_read_only
        ]
        own_writers = list(local_writers.writers)
        has_waiters = any(pending_responses.lock_wait_seconds >= _WAIT_SECONDS for *_, pending_responses in clients)
        if has_waiters or any(w.descriptor is None and w.silent_seconds >= _WAIT_SECONDS for w in own_writers):
            for task, guest, pump, pending_responses in clients:
                is_silent = (
                    max(pump.stuck_seconds, pending_responses.idle_seconds) >= limit_seconds and not pump.is_held
                )
                if pending_responses.holds_lock and is_silent and not self._is_busy(guest):
                    reason = (
                        f"others are waiting to write, and it was silent for {limit_seconds:g} s in its transaction"
                    )
                    if (
                        guest.hello.program is not None
                        and pending_responses.idle_seconds >= pending_responses.busy_limit_seconds
                    ):
                        busy_seconds = pending_responses.busy_limit_seconds
                        reason = f"others are waiting to write, and its transaction was idle for {busy_seconds} s"
                    self._disconnect(task, guest, "frozen", reason)
        # Abort a local writer only if a client is waiting. Our other writers share its blocked event loop anyway.
        if has_waiters:
            for writer in own_writers:
                if writer.descriptor is not None and writer.silent_seconds >= limit_seconds:
                    writer.end()
                    reason = (
                        f"its event loop was blocked for {limit_seconds:g} s in a transaction, and others are waiting"
                    )
                    self.count_and_log("this process", "frozen", f"aborted a transaction: {reason} to write")

    async def _close_departed(self) -> None:
        own_answer = await self.facts()
        if not own_answer.members:
            return  # The members are unknown: the local node is not responding, or is a spare.
        for task, guest in list(self.connections.items()):
            if guest.peer is None:
                continue
            refusal = admission.check_departed(guest.hello, own_answer, guest.peer, self.departed())
            if refusal is not None:
                self._disconnect(task, guest, refusal.label, refusal.reason)

    def _disconnect(self, task: asyncio.Task[None], guest: Accepted, label: str, reason: str) -> None:
        caller = guest.peer if guest.peer is not None else f"member {guest.hello.controller_id or '?'}"
        pending = guest.pump.pending_responses if guest.pump is not None else None
        if pending is not None and pending.holds_lock:
            reason += f"; the write lock was held by {write_locks.describe_holder(self._identify(guest))}"
            for lock in self.held_locks(None):
                if guest.pump is not None and lock.socket == guest.pump.inner_name:
                    reason += f", in database {lock.database}, for {lock.seconds:.0f} s"
        self.count_and_log(guest.ip, label, f"closed a connection from {caller} ({guest.hello.purpose}): {reason}")
        task.cancel()
