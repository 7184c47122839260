"""Serves connections whose credentials each open one database.

These belong to related applications (`dbaccessor.network.tls.grants`), and to clients with a limited certificate
(`dbaccessor.network.tls.client_limits`). This package calls both *applications*.

The proxy hands over such a connection before responding to the first Hello. An application therefore reaches none of
the code that serves members, and the worker never sees its Hello, which could announce a newer epoch.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.unanswered import PendingResponses
from dbaccessor.member.proxy import admission, confinement, revocation
from dbaccessor.member.proxy.admission import Refusal
from dbaccessor.member.proxy.pump import Pump
from dbaccessor.member.proxy.revocation import Accepted, Admitted
from dbaccessor.network import handshake
from dbaccessor.network.handshake import Answer, Hello, Sighting
from dbaccessor.network.raft_terms import Terms, TermServer
from dbaccessor.network.tls.client_limits import Access
from dbaccessor.network.tls.grants import Grant
from dbaccessor.network.tls.tls_contexts import Peer
from dbaccessor.network.tls_stream import Stream
from dbaccessor.status import Stall
from dbaccessor.support import ticks

# A client needs these to find the leader, send it statements, and confirm a read with the voters.
PURPOSES: Final = ("identity", "client", "terms")
_REVOKED: Final = Refusal("revoked", "this credential's access has been revoked or changed")
_RETIRED: Final = Refusal("revoked", "the authority that signed this certificate was replaced: issue a new one")


@dataclass(eq=False)
class Applications:
    """The open connections of all applications. Use it on the proxy's loop.

    `grants` returns the current grants, and `terms` the node's raft terms. `Advertisement` replaces `addresses`.
    """

    admitted: Admitted
    grants: Callable[[], Collection[Grant]]
    terms: Callable[[], Terms | None]
    is_draining: Callable[[], bool]
    addresses: Mapping[str, str] = field(default_factory=dict)
    connections: dict[asyncio.Task[Any], tuple[str, Access]] = field(default_factory=dict)

    def admit(self, task: asyncio.Task[Any], ip: str, peer: Peer, hello: Hello) -> Refusal | None:
        """Register the connection that `task` serves, or return why it is refused."""
        access = peer.access
        assert access is not None
        if peer.retired:
            return _RETIRED
        if isinstance(access, Grant) and access not in self.grants():
            return _REVOKED
        count = sum(other == access for _, other in self.connections.values())
        limit_reason = (
            f"{access.database} has reached its limit of {access.max_connections} connections: use smaller pools"
        )
        if refusal := admission.check_connection_limit(hello, count, access.max_connections, limit_reason):
            return refusal
        self.connections[task] = ip, access
        task.add_done_callback(self.connections.pop)
        return None

    async def refuse(self, stream: Stream, ip: str, peer: Peer, refusal: Refusal) -> None:
        if refusal is not admission.NO_EXTRA:
            self._log(ip, peer.access, refusal)
        await stream.write(handshake.encode(Answer(accepted=False, reason=refusal.reason, code=refusal.code)))
        await stream.close_gracefully()

    async def serve(self, task: asyncio.Task[Any], stream: Stream, hello: Hello) -> None:
        """Serve an admitted connection from its first Hello until it closes. Raises OSError and EOFError."""
        ip, access = self.connections[task]
        peer = Peer("", access=access)
        while True:
            async with asyncio.timeout(revocation.IDLE_CLIENT_SECONDS):
                own_answer = await self.admitted.facts()
                refusal = _refusal(hello, own_answer, peer)
                if refusal is not None and admission.is_old_client(hello, refusal):
                    self._log(ip, access, refusal)
                    await confinement.refuse_first_request(stream, self._filter_answer(own_answer), refusal.reason)
                    await stream.close_gracefully()
                    return
                if refusal is not None:
                    await self.refuse(stream, ip, peer, refusal)
                    return
                await stream.write(handshake.encode(self._filter_answer(own_answer)))
                if hello.purpose != "identity":
                    break
                await asyncio.sleep(0)  # A caller that pipelines many requests must not delay raft.
                header = await stream.read_exactly(handshake.HEADER.size)
                hello = handshake.decode(Hello, await stream.read_exactly(handshake.body_length(header)))
        if hello.purpose == "client":
            connection = Accepted(ip, hello, peer)
            self.admitted.add(task, connection)
            await self._serve_client(stream, connection, access, own_answer.dqlite_id)
        elif (terms := self.terms()) is not None and terms.dqlite_id == own_answer.dqlite_id:
            await TermServer(stream, terms, self.terms).run()

    async def watch(self) -> None:
        """Close the connections whose grant was revoked or has different limits. Runs until cancelled."""
        while True:
            await ticks.next_tick(revocation.POLL_SECONDS)
            connections = self._connections_with_grants()
            grants = self.grants() if connections else ()
            for task, (ip, grant) in connections.items():
                if grant not in grants:
                    self._log(ip, grant, _REVOKED)
                    task.cancel()
            with contextlib.suppress(OSError, EOFError):  # This includes the timeout. The next tick tries again.
                async with asyncio.timeout(revocation.POLL_SECONDS):
                    await self._close_withdrawn()

    async def _close_withdrawn(self) -> None:
        """Close the connections whose credential the cluster no longer lists, even if this unit runs no hooks."""
        connections = self._connections_with_grants()
        if not connections or not (own_answer := await self.admitted.facts()).leading:
            return
        withdrawn = await confinement.find_withdrawn({grant for _, grant in connections.values()}, own_answer.dqlite_id)
        for task, (ip, grant) in connections.items():
            # A connection without an open database is refused at its Open, which tells the client why.
            if not isinstance(withdrawn, wire.Failure) and grant in withdrawn and self._has_database(task):
                self._log(ip, grant, _REVOKED)
                task.cancel()

    def _connections_with_grants(self) -> dict[asyncio.Task[Any], tuple[str, Grant]]:
        return {task: (ip, access) for task, (ip, access) in self.connections.items() if isinstance(access, Grant)}

    def _has_database(self, task: asyncio.Task[Any]) -> bool:
        connection = self.admitted.connections.get(task)
        return connection is not None and connection.pump is not None

    def _filter_answer(self, own: Answer) -> Answer:
        """Return only the fields that a client needs. The addresses let it find a new member before its charm does."""
        return Answer(
            accepted=True,
            controller_id=own.controller_id,
            cluster_uuid=own.cluster_uuid,
            epoch=own.epoch,
            name=own.name,
            running=own.running,
            leading=own.leading,
            address=own.address,
            # The sizes may be those of another application's transaction.
            stall=None if own.stall is None else Stall(own.stall.seconds),
            version=own.version,
            can_shrink=own.can_shrink,
            # A client only follows a sighting that has a process token. The real tokens are reserved for members.
            sightings=tuple(Sighting(member, address, "listed") for member, address in self.addresses.items()),
        )

    async def _serve_client(self, stream: Stream, connection: Accepted, access: Access, dqlite_id: int) -> None:
        with await local_node.open_socket(dqlite_id) as node_socket:
            try:
                is_open = await confinement.open_database(stream, Stream(node_socket), access, dqlite_id)
            except confinement.Forbidden as error:
                self._log(connection.ip, access, Refusal("purpose", str(error)))
                is_open = False
            if not is_open:
                await stream.close_gracefully()
                return
            await self._relay(stream, node_socket, connection, access)

    async def _relay(self, stream: Stream, node_socket: socket.socket, connection: Accepted, access: Access) -> None:
        """Relay the requests that follow the Open, and their responses."""
        requests = confinement.RequestFilter()
        pending = PendingResponses(asyncio.get_running_loop().time)
        pending.asked(memoryview(wire.HELLO))

        def to_node(data: memoryview) -> memoryview:
            try:
                return requests.feed(data)
            except confinement.Forbidden as error:
                self._log(connection.ip, access, Refusal("purpose", str(error)))  # The pump closes without logging.
                raise

        connection.pump = Pump(
            stream,
            node_socket,
            node=True,
            pending_responses=pending,
            filter_incoming=to_node,
            is_draining=self.is_draining,
        )
        await connection.pump.run()

    def _log(self, ip: str, access: Access | None, refusal: Refusal) -> None:
        self.admitted.count_and_log(ip, refusal.label, f"refused {Peer('', access=access)}: {refusal.reason}")


def _refusal(hello: Hello, own: Answer, peer: Peer) -> Refusal | None:
    if hello.purpose not in PURPOSES:
        return Refusal("purpose", "this credential only grants access to its own database")
    return admission.check_hello(hello, own, peer)
