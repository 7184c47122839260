"""Listens on the address from controller.conf, and relays traffic from other controllers to the local Dqlite node.

The node itself listens on an abstract Unix socket, which other machines cannot reach. Other controllers therefore
connect to this proxy, which first checks their certificate and their preamble (`dbaccessor.network.handshake`). If the
IP address changes, the proxy replaces only its listener, and the node keeps running.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
import socket
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec

from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.protocol.unanswered import PendingResponses
from dbaccessor.dqlite.raft import log_comparison, protocol
from dbaccessor.dqlite.raft.following import Contradicted
from dbaccessor.dqlite.workarounds import data_copy
from dbaccessor.member.proxy import admission, busy_programs, confinement, fast_election, listener
from dbaccessor.member.proxy.applications import Applications
from dbaccessor.member.proxy.drain import Drain
from dbaccessor.member.proxy.fast_election import FastElection
from dbaccessor.member.proxy.proxy_thread import ProxyThread
from dbaccessor.member.proxy.pump import Filter, Pump
from dbaccessor.member.proxy.revocation import Accepted, Admitted
from dbaccessor.network import handshake, peer_user
from dbaccessor.network.dial import prepare
from dbaccessor.network.handshake import CLIENT_PURPOSES, Answer, Hello, MembershipRequest, Outcome
from dbaccessor.network.raft_terms import Listener, TermReport, Terms, TermServer
from dbaccessor.network.tls import tls_contexts
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.network.tls_stream import Stream, accept

log = logging.getLogger(__name__)

# The timeout for the TLS handshake and the preamble together.
_PREAMBLE_SECONDS = 2.0
# An "identity" connection stays open for further requests. Close it if none arrives for this long.
_QUESTION_SECONDS = 15.0
_PROBE_SECONDS = 0.2
# Members hold a few connections to each other. A connection beyond this limit is closed immediately, not queued.
_MAX_CONNECTIONS = 512
# At most this many connections may be for clients (`CLIENT_PURPOSES`). The rest are for controllers.
_MAX_CLIENTS = 384
# At most this many connections may still be in the TLS handshake or the preamble. If one more arrives, close the
# oldest: a controller finishes these steps quickly, so the oldest caller is probably not a controller.
_MAX_STRANGERS = 64
# If the node reads nothing for this long, close the raft connection instead of delivering the queued messages. Most of
# them are duplicates, because the leader resends unacknowledged entries at every heartbeat, and the node would need
# seconds to read them. Meanwhile a new voter could not vote, because the entry that promotes it comes last.
_STALE_SECONDS = 0.5
_LOG_SECONDS = 60.0


class Proxy:
    """Listens on the IP addresses of one host, and serves the connections that pass the preamble.

    - `on_request` handles a membership request.
    - `on_hello` is called with each Hello that matches the caller's certificate.
    - `terms` returns the local node's raft terms, or None while the node is stopped. `data_dir` is its data directory.
    - `on_refused` is called on the proxy's thread with a label for each connection that is refused or cut off.
    - `fast_election` starts an election as soon as the leader is gone. Without it, raft waits for its election timeout.

    `Advertisement` replaces these attributes, and never mutates them:
    - `facts`: the state that this node reports about itself
    - `departed`: the ids of the permanently removed controllers
    - `keyring`: the certificates, or None to disable TLS
    """

    def __init__(
        self,
        on_request: Callable[[MembershipRequest], Awaitable[Outcome]],
        on_hello: Callable[[Hello], None],
        *,
        terms: Callable[[], Terms | None] = lambda: None,
        data_dir: Path = Path(),
        on_refused: Callable[[str], None] = lambda _: None,
        fast_election: FastElection | None = None,
    ) -> None:
        self.facts = Answer(accepted=True)
        self.departed: frozenset[str] = frozenset()
        self.keyring: tls_contexts.Keyring | None = None
        self.receive_backup: Callable[[Stream], Awaitable[None]] | None = None  # Only controllerd sets this.
        self.listening: tuple[str, int] | None = None
        self._terms = terms
        self._data_dir = data_dir
        self._fast_election = fast_election
        self._on_refused = on_refused
        self._on_request = on_request
        self._on_hello = on_hello
        self.thread = ProxyThread()
        self._accept_tasks: dict[tuple[str, int], asyncio.Task[None]] = {}
        # The tasks of connections that have not passed the preamble, oldest first.
        self._unidentified: dict[asyncio.Task[None], None] = {}
        self.admitted = Admitted(lambda: self._current_facts(), lambda: self.departed, self._count_and_log)
        self.drain = Drain(self.thread, self.admitted.pumps, lambda: self.facts.name)
        self.applications = Applications(
            self.admitted, lambda: self.keyring.grants() if self.keyring else (), terms, self.drain.is_active
        )
        self.thread.background += [self.admitted.watch, self.admitted.watch_writers, self.applications.watch]
        # Asks the local node for its leader. `_current_facts` replaces this object when a node with another id runs.
        self._local = LocalNode(0)
        self._logged_at: dict[tuple[str, str], float] = {}

    def start(self) -> None:
        self.thread.start()

    async def listen(self, ip: str, port: int, *more_ips: str) -> None:
        """Listen on these addresses instead of the current ones. If all fail, raise CannotListen and change nothing.

        If the proxy already listens on this address, only check that the machine still has the address. If the machine
        has lost it, raise CannotListen, but keep the listener: the address may return.
        """
        if self.listening != (ip, port) or more_ips or len(self._accept_tasks) > 1:
            await self.thread.call(self._listen([(host, port) for host in (ip, *more_ips)]))
        else:
            listener.check_address(ip, port)

    async def stop_listening(self) -> None:
        """Close the listener. Established connections stay open."""
        await self.thread.call(self._stop_listening())

    async def drop_connections(self) -> None:
        """Close every incoming and outgoing connection through this proxy."""
        await self.thread.call(self.thread.drop_connections())

    async def stop(self) -> None:
        if self.thread.is_running:
            await self.stop_listening()
            await self.drop_connections()
            self.thread.loop.call_soon_threadsafe(self._local.close)
            await self.thread.stop()

    # Everything below runs on the proxy's own thread.

    async def _listen(self, endpoints: list[tuple[str, int]]) -> None:
        problems = []
        for endpoint in (candidate for candidate in endpoints if candidate not in self._accept_tasks):
            try:
                self._begin_accepting(endpoint)
            except listener.CannotListen as error:
                problems.append(error)
        if len(problems) == len(endpoints):
            raise problems[0]
        await self._stop_accepting(self._accept_tasks.keys() - set(endpoints))
        self.listening = next(candidate for candidate in endpoints if candidate in self._accept_tasks)

    def _begin_accepting(self, endpoint: tuple[str, int]) -> None:
        server_socket = listener.open_listener(*endpoint)
        self._accept_tasks[endpoint] = self.thread.start_essential_task(self._accept(server_socket))
        self._accept_tasks[endpoint].add_done_callback(lambda _: server_socket.close())

    async def _stop_listening(self) -> None:
        self.listening = None
        await self._stop_accepting(set(self._accept_tasks))

    async def _stop_accepting(self, endpoints: set[tuple[str, int]]) -> None:
        tasks = [self._accept_tasks.pop(endpoint) for endpoint in endpoints]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _accept(self, server_socket: socket.socket) -> None:
        while True:
            # While connections are queued, `accept` does not yield to the event loop. Yield here, or the proxy would
            # not serve existing connections during a flood of new ones.
            await asyncio.sleep(0)
            try:
                connection, (ip, *_) = await accept(server_socket)
            except OSError as error:
                # The caller has closed the connection, or this process has no free file descriptor. Try again.
                self._count_and_log("unknown caller", "not-accepted", f"cannot accept a connection: {error}")
                await asyncio.sleep(0.05)
                continue
            if self._count_connections() >= _MAX_CONNECTIONS:
                connection.close()
                self._count_and_log(
                    ip, "full", f"refused a connection: the limit of {_MAX_CONNECTIONS} connections has been reached"
                )
                continue
            if len(self._unidentified) >= _MAX_STRANGERS:
                oldest = next(iter(self._unidentified))
                # Cancellation takes effect later. Remove the task now, or the next connection would evict it again.
                del self._unidentified[oldest]
                oldest.cancel()
            stream = Stream(connection)
            task = self.thread.start_connection_task(self._serve_guarded(stream, ip), stream.close)
            self._unidentified[task] = None
            task.add_done_callback(lambda finished_task: self._unidentified.pop(finished_task, None))

    async def _serve_guarded(self, stream: Stream, ip: str) -> None:
        """Serve one incoming connection until it ends. Logs errors and never raises."""
        try:
            await self._serve(stream, ip)
        except BadCredentials as error:
            self._count_and_log(ip, "no-certificate", f"this member has no certificate to present: {error}")
        except TimeoutError:
            self._count_and_log(ip, "silent", f"did not send a complete preamble within {_PREAMBLE_SECONDS:g} s")
        except (OSError, EOFError) as error:
            log.debug("a connection from %s ended: %r", ip, error)
        except asyncio.CancelledError:
            pass  # Closed on purpose. The proxy owns this task, so the cancellation need not propagate.
        except Exception:
            log.exception("a connection from %s failed unexpectedly", ip)

    async def _serve(self, stream: Stream, ip: str) -> None:
        prepare(stream.socket)
        async with asyncio.timeout(_PREAMBLE_SECONDS):
            peer = await self._authenticate(stream, ip)
            hello = await self._read_hello(stream, ip)
        if peer is not None and peer.access is not None:
            await self._serve_application(stream, ip, peer, hello)
            return
        self._unidentified.pop(_current_task(), None)
        while True:
            connection = Accepted(ip, hello, peer)
            is_accepted, dqlite_id = await self._respond(stream, connection)
            if not is_accepted:
                # A graceful close may take a second. Let `_accept` evict this connection meanwhile, if it needs room.
                self._unidentified[_current_task()] = None
                await stream.close_gracefully()
                return
            if hello.purpose != "identity":
                break
            if not hello.controller_id and self._count_connections() > _MAX_CLIENTS:
                return  # Close this non-member's connection to leave room for raft. The caller can reconnect.
            try:
                async with asyncio.timeout(_QUESTION_SECONDS):
                    hello = await self._read_hello(stream, ip)
            except TimeoutError:
                return
        if hello.purpose == "membership":
            outcome = Outcome(False, "the membership request is missing")
            if hello.request is not None:
                outcome = await self._on_request(hello.request)
            await stream.write(handshake.encode(outcome))
            await stream.close_gracefully()
            return
        if hello.purpose in ("terms", "read-index"):
            if (terms := self._terms_of(dqlite_id)) is not None:
                encode = None if hello.purpose == "terms" else functools.partial(self._encode_read_index, terms)
                await TermServer(stream, terms, self._terms, encode).run()
            return
        if hello.purpose == "copy":
            await data_copy.send(stream.write, self._data_dir)
            await stream.close_gracefully()
            return
        if hello.purpose == "drain":
            await self.drain.serve(stream)
            return
        if hello.purpose == "program":
            await busy_programs.serve(stream)
            return
        if hello.purpose == "backup":
            if self.receive_backup is not None:
                await self.receive_backup(stream)
            return
        await self._relay(stream, connection, dqlite_id)

    async def _relay(self, stream: Stream, connection: Accepted, dqlite_id: int) -> None:
        """Relay traffic between the local node and a client or another node."""
        hello = connection.hello
        node_socket = await local_node.open_socket(dqlite_id)
        terms = None
        raft_listener = None
        incoming_filter = None
        stale_seconds = math.inf
        if hello.purpose == "raft":
            # Get the terms only after `node_socket` is open. Otherwise they could be from an earlier run of the node.
            if (terms := self._terms_of(dqlite_id)) is None:
                node_socket.close()
                return
            try:
                terms.following.check_restarts(hello.restarts)
            except Contradicted:
                node_socket.close()
                raise
            raft_listener = Listener(terms, hello.dqlite_id)
            incoming_filter = self._make_raft_filter(raft_listener)
            stale_seconds = _STALE_SECONDS
        pending = PendingResponses(self.thread.loop.time) if hello.purpose == "client" else None
        connection.pump = Pump(
            stream,
            node_socket,
            node=True,
            stale_seconds=stale_seconds,
            pending_responses=pending,
            filter_incoming=incoming_filter,
        )
        connection.pump.is_draining = self.drain.is_active
        if raft_listener is not None:
            raft_listener.is_backed_up = connection.pump.is_backed_up
        await connection.pump.run()
        if terms is not None and raft_listener is not None and raft_listener.end() and self._fast_election is not None:
            await self._fast_election.start_if_leader_lost(terms)

    async def _serve_application(self, stream: Stream, ip: str, peer: tls_contexts.Peer, hello: Hello) -> None:
        task = _current_task()
        if refusal := self.applications.admit(task, ip, peer, hello):
            await self.applications.refuse(stream, ip, peer, refusal)
            return
        self._unidentified.pop(task, None)
        with contextlib.suppress(TimeoutError):  # The connection was idle.
            await self.applications.serve(task, stream, hello)

    def _count_connections(self) -> int:
        """Count the connections, except for applications: they have separate limits, so they never crowd out others."""
        return len(self.thread.serving) - len(self.applications.connections)

    def _encode_read_index(self, terms: Terms, report: TermReport) -> bytes:
        return terms.indexes.report(report.newest).encode()

    def _make_raft_filter(self, raft_listener: Listener) -> Filter:
        """Return the filter that shows each message on a raft connection to the listener."""
        return lambda data: protocol.join(raft_listener(data))

    def _terms_of(self, dqlite_id: int) -> Terms | None:
        """Return the local node's raft terms, or None if it is stopping or no longer has this Dqlite id."""
        terms = self._terms()
        return terms if terms is not None and terms.dqlite_id == dqlite_id else None

    async def _authenticate(self, stream: Stream, ip: str) -> tls_contexts.Peer | None:
        """Perform the TLS handshake, and return the caller's identity. Raises OSError.

        If TLS is off, check the caller's user instead, and return None.
        """
        if self.keyring is None:
            if await stream.first_byte() and not peer_user.is_trusted(stream.socket):
                await self._refuse_user(stream, ip)
            return None
        contexts = self.keyring.current()
        try:
            if await stream.first_byte() not in (handshake.HANDSHAKE, b""):
                await stream.write(handshake.encode(Answer(accepted=False, reason="this member requires TLS")))
                raise ConnectionRefusedError("it does not use TLS")
            await stream.secure(contexts.server, server_side=True)
        except OSError as error:
            self._count_and_log(ip, "tls", f"refused: {tls_contexts.explain(error)}")
            await stream.close_gracefully()
            raise
        return contexts.identify(stream.socket)

    async def _refuse_user(self, stream: Stream, ip: str) -> None:
        if (user := peer_user.user_of(stream.socket)) is not None:
            self._count_and_log(ip, "user", f"refused user {user}: {peer_user.REFUSAL}")
        await stream.write(handshake.encode(Answer(accepted=False, reason=peer_user.REFUSAL)))
        await stream.close_gracefully()
        raise ConnectionRefusedError("it is running as another user")

    async def _read_hello(self, stream: Stream, ip: str) -> Hello:
        try:
            header = await stream.read_exactly(handshake.HEADER.size)
            return handshake.decode(Hello, await stream.read_exactly(handshake.body_length(header)))
        except handshake.BadFrame as error:
            self._count_and_log(ip, "preamble", f"refused: {error}")
            await stream.close_gracefully()
            raise

    async def _respond(self, stream: Stream, connection: Accepted) -> tuple[bool, int]:
        """Respond to the caller's Hello. Return whether it was accepted, and this node's Dqlite id."""
        answer = await self._current_facts()
        hello = connection.hello
        peer = connection.peer
        answer = msgspec.structs.replace(answer, barred=self.facts.barred)  # A process may have been barred meanwhile.
        if (terms := self._terms_of(answer.dqlite_id)) is not None and terms.has_read_parts():
            answer = msgspec.structs.replace(answer, has_parts=True)  # The worker notices that only in its next step.
        refusal = admission.check_hello(hello, answer, peer, self.departed)
        if refusal is None and hello.purpose in CLIENT_PURPOSES:
            limit_reason = f"this node has reached its limit of {_MAX_CLIENTS} clients"
            refusal = admission.check_connection_limit(hello, self.admitted.count_clients(), _MAX_CLIENTS, limit_reason)
        if refusal is None and hello.purpose not in ("identity", "membership"):
            self.admitted.add(_current_task(), connection)
        if peer is None or admission.is_credible(hello, answer, peer):
            # A certificate whose authority was replaced may be stolen. Its owner must not move or remove a member.
            is_retired = peer is not None and peer.retired
            self._on_hello(msgspec.structs.replace(hello, address="", changes=None) if is_retired else hello)
        if hello.entry and answer.running:
            entry = await asyncio.to_thread(log_comparison.find, self._data_dir, hello.entry)
            answer = msgspec.structs.replace(answer, entry=entry)
        if refusal is None and hello.purpose == "identity" and hello.controller_id:
            answer = self.admitted.add_locks(answer)
            if terms is not None:
                answer = msgspec.structs.replace(answer, stored_index=terms.indexes.read_stored())
        code, reason = refusal or ("", "")
        response = msgspec.structs.replace(answer, accepted=refusal is None, reason=reason, code=code)
        if refusal is not None and admission.is_old_client(hello, refusal):
            await confinement.refuse_first_request(stream, answer, reason)
        else:
            await stream.write(handshake.encode(response))
        if refusal is not None and refusal is not admission.NO_EXTRA:
            caller = f"member {hello.controller_id or '?'} ({hello.purpose})"
            self._count_and_log(connection.ip, refusal.label, f"refused {caller}: {reason}")
        return refusal is None, answer.dqlite_id

    def _count_and_log(self, ip: str, label: str, message: str) -> None:
        """Count `label` in the metrics. Log each `message` at most once a minute per `ip`, to limit disk usage."""
        self._on_refused(label)
        now = time.monotonic()
        if now - self._logged_at.get((ip, message), float("-inf")) < _LOG_SECONDS:
            return
        if len(self._logged_at) >= _MAX_CONNECTIONS:
            self._logged_at.clear()
        self._logged_at[ip, message] = now
        log.log(logging.WARNING if label == "frozen" else logging.INFO, "%s: %s", ip, message)

    async def _current_facts(self) -> Answer:
        """Return `facts`, with the leader and the members that the local node reports at this moment."""
        facts = self.facts
        if not facts.running:
            return facts
        if self._local.dqlite_id != facts.dqlite_id:
            self._local.close()
            self._local = LocalNode(facts.dqlite_id)
        probe = await self._local.probe(_PROBE_SECONDS)
        if probe is None:
            return facts
        terms = self._terms_of(facts.dqlite_id) if self._fast_election is not None else None
        return msgspec.structs.replace(
            facts,
            leader=probe.leader or facts.leader,
            leading=bool(probe.leader) and probe.leader == facts.name,
            members=probe.members,
            log_end_without_leader=fast_election.log_end(terms) if terms is not None else None,
        )


def _current_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task is not None
    return task
