"""The API server of one controller: accepts connections, and serves each one in its own task.

If a new connection exceeds a limit (`controller.api.limits`), the server closes it immediately, before the TLS
handshake.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import logging
import random
import re
import select
import socket
import ssl
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from controller.api.limits import Limits, source_of
from controller.apiserver import facades, revocation
from controller.apiserver.domain import Domain
from controller.apiserver.login import Logins
from controller.apiserver.pages import Pages, Sources
from controller.apiserver.session import Session
from controller.apiserver.stream import Closed, Stream
from controller.domain.presence.tables import Agent
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.network.tls_stream import accept, until_ready
from dbaccessor.support import transports

log = logging.getLogger(__name__)

_MODEL_PATH = re.compile(r"/model/([0-9a-f-]{1,64})/api")
_BACKLOG = 512
_ACCEPT_RETRY_SECONDS = 0.1
# Agents ping every five seconds. One that is silent for this long counts as absent, even if its connection is open.
_HEARD_SECONDS = 10.0
# These errors of accept() mean that this process or host has run out of resources, not that the connection failed.
_EXHAUSTED = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}


class Server:
    """Serves connections. `contexts` returns the TLS context for the next handshake, or raises BadCredentials."""

    def __init__(
        self,
        domain: Domain,
        sources: Sources,
        contexts: Callable[[], ssl.SSLContext],
        limits: Limits | None = None,
    ) -> None:
        self._limits = limits or Limits()
        self._contexts = contexts
        self._connections: set[asyncio.Task[None]] = set()
        self._sessions: set[Session] = set()
        self._domain = domain
        # The source and the socket of each connection that has not logged in, the oldest first.
        self._unauthenticated: dict[asyncio.Task[None], tuple[str, socket.socket]] = {}
        self._unauthenticated_per_source: Counter[str] = Counter()  # How many of these connections each source has.
        self._counts: Counter[str] = Counter()
        self._handshaking = asyncio.Lock()
        self._certificate_error = ""
        self._facades = facades.build(domain, sources.cluster)
        self.logins = Logins(domain, self._facades, sources.cluster)
        self._pages = Pages(sources, self.logins)

    async def run(self, listener: socket.socket) -> None:
        """Serve until cancelled, then tell all clients that this controller is stopping and close their connections."""
        transports.keep_tls_buffers_small()
        async with asyncio.TaskGroup() as group:
            for watch in (revocation.watch_users, revocation.watch_agents, revocation.watch_membership):
                group.create_task(watch(self._domain, self._sessions))
            await self._accept(listener, group)

    def report(self) -> dict[str, Any]:
        self._context()  # Updates `_certificate_error`, to report a missing certificate before any connection.
        return {
            "certificate": self._certificate_error or "ok",
            "connections": len(self._connections) - len(self._unauthenticated),
            "agents": len(self._agent_sessions()),
            "not-logged-in": len(self._unauthenticated),
            "refused": dict(sorted(self._counts.items())),
            "failed-logins": self.logins.attempts.failures,
            "failed-logins-held-back": self.logins.attempts.refused,
        }

    def agents(self) -> set[Agent]:
        """Return the agents that are logged in here and have been active recently."""
        return {Agent(session.model_uuid, session.identity.tag) for session in self._agent_sessions()}

    def hand_over(self, count: int, address: str) -> None:
        """Ask this many agents, chosen at random, to move to the controller at `address`."""
        sessions = self._agent_sessions()
        for session in random.sample(sessions, min(count, len(sessions))):
            session.hand_over(address)

    def _agent_sessions(self) -> list[Session]:
        since = time.monotonic() - _HEARD_SECONDS
        return [session for session in self._sessions if session.heard_at > since and session.identity.is_agent]

    async def _accept(self, listener: socket.socket, group: asyncio.TaskGroup) -> None:
        while True:
            # While connections are queued, `accept` never yields to the event loop. Yield here, so that
            # open connections are served even during a flood of new ones.
            await asyncio.sleep(0)
            try:
                client_socket, peer = await accept(listener)
            except OSError as error:
                if error.errno not in _EXHAUSTED:
                    continue  # The client has closed the connection already.
                log.warning("cannot accept a connection: %s", error)
                await asyncio.sleep(_ACCEPT_RETRY_SECONDS)
                continue
            address = str(peer[0])
            context = None
            source = source_of(address)
            if _has_disconnected(client_socket):
                self._counts["left"] += 1
            elif self._make_room(source) and (context := self._context()) is None:
                self._counts["no-certificate"] += 1
            if context is None:
                client_socket.close()
                continue
            task = group.create_task(self._serve(client_socket, address, context))
            self._connections.add(task)
            self._unauthenticated[task] = source, client_socket
            self._unauthenticated_per_source[source] += 1
            task.add_done_callback(self._forget)

    def _make_room(self, source: str) -> bool:
        """Make room for a new connection from `source` if necessary, and return whether the server accepts it.

        If too many connections have not logged in, find the source (IPv4 address or IPv6 network) that has the most
        of them, and close its oldest one. This prevents one source from locking out the others.
        """
        limits = self._limits
        if len(self._connections) >= limits.connections:
            self._counts["too-many"] += 1
            return False
        counts = self._unauthenticated_per_source
        total = len(self._unauthenticated)
        if counts[source] < limits.unauthenticated_per_source and total < limits.unauthenticated:
            return True
        self._counts["too-many-not-logged-in"] += 1
        ((busiest, count),) = counts.most_common(1)
        if count <= counts[source] + 1:
            return False
        task, oldest = next(
            (task, client_socket)
            for task, (task_source, client_socket) in self._unauthenticated.items()
            if task_source == busiest
        )
        with contextlib.suppress(OSError):  # The client may have closed the connection.
            oldest.shutdown(socket.SHUT_RDWR)
        self._remove_unauthenticated(task)
        return True

    def _forget(self, task: asyncio.Task[None]) -> None:
        self._connections.discard(task)
        self._remove_unauthenticated(task)

    def _remove_unauthenticated(self, task: asyncio.Task[Any] | None) -> None:
        """Stop counting this task's connection among those that have not logged in. Idempotent."""
        if task in self._unauthenticated:
            source, _ = self._unauthenticated.pop(task)
            self._unauthenticated_per_source[source] -= 1
            if not self._unauthenticated_per_source[source]:
                del self._unauthenticated_per_source[source]

    def _context(self) -> ssl.SSLContext | None:
        try:
            context = self._contexts()
        except BadCredentials as error:
            if str(error) != self._certificate_error:
                log.warning("cannot serve the API: %s; %s", error, error.remedy)
            self._certificate_error = str(error)
            return None
        self._certificate_error = ""
        return context

    async def _serve(self, client_socket: socket.socket, address: str, context: ssl.SSLContext) -> None:
        try:
            await self._handle_connection(client_socket, address, context)
        except Closed as closed:
            log.debug("%s: %s", address, closed)
        except Exception:
            log.exception("error on a connection from %s", address)

    async def _handle_connection(self, client_socket: socket.socket, address: str, context: ssl.SSLContext) -> None:
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        deadline = loop.time() + self._limits.login_seconds
        stream = await self._handshake(client_socket, context)
        try:
            async with asyncio.timeout_at(deadline):
                model_uuid = await self._handle_http_request(stream)
        except TimeoutError:
            stream.cut("timed out waiting for an HTTP request")
            self._counts["no-request"] += 1
            return
        except BaseException:
            stream.cut("it disconnected before completing its HTTP request")
            raise
        if model_uuid is None:
            await stream.close()
            return
        on_login = functools.partial(self._remove_unauthenticated, task)
        session = Session(stream, model_uuid, self.logins, self._facades, self._limits, self._sessions, on_login)
        log.debug("%s: %s", address, await session.run(deadline - loop.time()) or "over")

    async def _until_turn(self, client_socket: socket.socket) -> float:
        """Wait for the client's first bytes, and then for its turn. Return the seconds left for the handshake.

        A handshake blocks the event loop for milliseconds. If hundreds ran in one loop iteration, every step of a lease
        renewal would wait for all of them, and this controller would lose its leases. Only one handshake is therefore
        started per iteration. Raises Closed.
        """
        deadline = asyncio.get_running_loop().time() + self._limits.handshake_seconds
        try:
            async with asyncio.timeout_at(deadline):
                await until_ready(client_socket.fileno())
        except TimeoutError:
            self._counts["no-tls"] += 1
            raise Closed("no TLS: timed out waiting for the handshake") from None
        remaining = deadline - asyncio.get_running_loop().time()
        async with self._handshaking:
            if _has_disconnected(client_socket):
                self._counts["left"] += 1
                raise Closed("it disconnected before the handshake")
            await asyncio.sleep(0)
        return max(remaining, 0.001)

    async def _handshake(self, client_socket: socket.socket, context: ssl.SSLContext) -> Stream:
        try:
            seconds = await self._until_turn(client_socket)
        except BaseException:
            client_socket.close()
            raise
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(limit=16 * 1024)
        protocol = asyncio.StreamReaderProtocol(reader)
        try:
            transport, _ = await loop.connect_accepted_socket(
                lambda: protocol,
                client_socket,
                ssl=context,
                ssl_handshake_timeout=seconds,
                ssl_shutdown_timeout=2,
            )
        except (OSError, EOFError) as error:
            self._counts["no-tls"] += 1
            raise Closed(f"no TLS: {error}") from error
        writer = asyncio.StreamWriter(transport, protocol, reader, loop)
        return Stream(
            reader,
            writer,
            budget_bytes=self._limits.bytes_before_login,
            write_seconds=self._limits.write_seconds,
            silence_seconds=self._limits.silence_seconds,
        )

    async def _handle_http_request(self, stream: Stream) -> str | None:
        """Handle the first HTTP request. If it opens a websocket, return its model's uuid, or "" if it has no model.

        Return None if no websocket is open, for example after a request for a page.
        """
        request = await stream.request()
        path = request.path.partition("?")[0]
        model = _MODEL_PATH.fullmatch(path)
        if path == "/api" or model is not None:
            if not await stream.accept(request):
                return None
            return model[1] if model is not None else ""
        page = await self._pages.answer(path, request.headers.get("Authorization", ""), stream.address)
        await stream.respond(page.status, page.content_type, page.body, page.headers)
        return None


def listen(host: str, port: int) -> socket.socket:
    """Return a socket that queues connections until `Server.run` accepts them. Raises OSError.

    If `host` is "", the socket listens on all addresses of this machine. For port 0, the kernel chooses a free port.
    """
    host = host or ("::" if socket.has_dualstack_ipv6() else "0.0.0.0")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.create_server((host, port), family=family, backlog=_BACKLOG, dualstack_ipv6=host == "::")
    listener.setblocking(False)
    return listener


def _has_disconnected(client_socket: socket.socket) -> bool:
    """Return whether the client has closed this connection while it was queued.

    When a thousand agents dial simultaneously, some give up before the server accepts their connection. Handshakes with
    those agents would delay the ones that are still waiting.
    """
    poll = select.poll()
    poll.register(client_socket, select.POLLRDHUP)
    return bool(poll.poll(0))
