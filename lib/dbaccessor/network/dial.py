"""Connects to other controllers, and performs the handshake. `member.proxy.raft_dial` opens raft's connections."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import msgspec

from dbaccessor import __version__
from dbaccessor.conf import Changes
from dbaccessor.dqlite import local_node
from dbaccessor.network import handshake, lookup, peer_user, peer_version
from dbaccessor.network.handshake import Answer, Hello, MembershipRequest, Outcome, Program, Purpose, newer_epoch
from dbaccessor.network.lookup import Endpoint, family
from dbaccessor.network.tls import tls_contexts
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.state.identity import Epoch, controller_of, node_name
from dbaccessor.support import compatible_versions, transports, write_locks
from dbaccessor.support.text import host_port
from dbaccessor.timing import Timing

# Established connections detect a silent peer within this time. The kernel's defaults take minutes.
_SILENCE_SECONDS = 5
_CLOSE_SECONDS = 1.0
# A patient `Conversation` waits this many times `ask_seconds` for a response before closing its connection.
_PATIENCE = 4
# A conversation's connection may be reused for another purpose only this soon after its certificates were checked.
_REUSE_SECONDS = 2.0
# A DNS lookup may take this fraction of `ask_seconds`, so that the caller can tell which step was too slow.
_LOOKUP_SHARE = 0.8

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class DialError(ConnectionError):
    """The other controller cannot be reached. The message says which one, where and why."""


class Distrusted(DialError):
    """The other controller is running, but one side rejects the other's certificate."""


class UnknownAuthority(Distrusted):
    """The other controller does not trust the authority of the caller's certificate."""


class Barred(DialError):
    """The responding process is not the one that runs this member."""


class Unsupported(DialError):
    """The other controller runs a release that is too old, so its node must not be used."""


class RefusedByPeer(DialError):
    """The other controller responded, but refused the request. `answer` contains that controller's identity."""

    def __init__(self, message: str, answer: Answer) -> None:
        super().__init__(message)
        self.answer = answer


@dataclass(frozen=True)
class Caller:
    """The identity that a Dialer presents. A client outside the cluster has neither a controller id nor a Dqlite id."""

    cluster_uuid: str = ""
    epoch: Epoch | None = None
    controller_id: str = ""
    dqlite_id: int = 0

    @property
    def name(self) -> str:
        return node_name(self.controller_id, self.dqlite_id) if self.dqlite_id else ""

    def awaits(self, name: str, answer: Answer) -> bool:
        """Return whether `answer` comes from this cluster's node `name`, and reports that it is not running yet."""
        is_same_epoch = (
            answer.cluster_uuid == self.cluster_uuid and answer.epoch == self.epoch and answer.superseded is None
        )
        return is_same_epoch and answer.name == name and not answer.running

    def hello(
        self,
        purpose: Purpose,
        target: str = "",
        request: MembershipRequest | None = None,
        entry: int = 0,
        is_extra: bool = False,
    ) -> Hello:
        return Hello(purpose=purpose, target=target, request=request, entry=entry, is_extra=is_extra, **vars(self))


@dataclass(frozen=True)
class AddressBook:
    """The newest known address of each controller. Replace it instead of mutating it, as other threads read it.

    `port` is the default for addresses that do not specify one.
    """

    port: int = 17666
    addresses: Mapping[str, str] = field(default_factory=dict)

    def is_same(self, one: str, other: str) -> bool:
        return host_port.comparable(one, self.port) == host_port.comparable(other, self.port)

    def describe(self, address: str) -> str:
        try:
            host, port = host_port.split(address, self.port)
        except host_port.BadAddress:
            return repr(address[:60])
        return f"{host} port {port}"


@dataclass(frozen=True)
class _Connection:
    streams: Streams
    peer: tls_contexts.Peer | None
    endpoint: Endpoint
    contexts: tls_contexts.Contexts | None
    opened_at: float

    def abort(self) -> None:
        transports.abort(self.streams[1].transport)


@dataclass(eq=False)
class Dialer:
    """Opens connections for one controller. The worker replaces `caller` and `book` when they change.

    `keyring` holds the certificates, or is None to disable TLS. `on_answer` is called with every response, and must be
    thread-safe. Each identity request lists the `dropped` members, because they may not know this controller's address.
    Without TLS, only loopback addresses are dialled, unless `may_leave_in_clear` is set. `address`, `process` and
    `barred` are as in this controller's Answer. With `hides_epoch`, a Hello omits the cluster and epoch, and so
    supersedes no member.
    """

    caller: Caller
    book: AddressBook
    timing: Timing
    on_answer: Callable[[Answer], None] = lambda _: None
    keyring: tls_contexts.Keyring | None = None
    dropped: tuple[str, ...] = ()
    changes: Changes | None = None
    may_leave_in_clear: bool = False
    address: str = ""
    process: str = ""
    barred: tuple[str, ...] = ()
    hides_epoch: bool = False
    program: Program | None = None  # As in a Hello.
    _seen: dict[str, float] = field(default_factory=dict)

    @property
    def connect_seconds(self) -> float:
        return self.timing.connect_seconds if self.keyring is None else self.timing.connect_tls_seconds

    @property
    def local_only(self) -> bool:
        return self.keyring is None and not self.may_leave_in_clear

    @property
    def lookup_seconds(self) -> float:
        return _LOOKUP_SHARE * self.timing.ask_seconds

    def others(self) -> dict[str, str]:
        """Return the id and address of every controller that was ever known, except this one."""
        own_id = self.caller.controller_id
        return {i: address for i, address in self.book.addresses.items() if i != own_id}

    def encode(self, hello: Hello) -> bytes:
        """Return the frame for this Hello, with the caller's address, process and version added."""
        if self.hides_epoch:
            hello = msgspec.structs.replace(hello, cluster_uuid="", epoch=None, dropped=())
        if hello.purpose == "client":
            hello = msgspec.structs.replace(hello, origin=write_locks.own_origin())
        return handshake.encode(
            msgspec.structs.replace(
                hello, address=self.address, process=self.process, program=self.program, version=__version__
            )
        )

    def saw(self, controller_id: str) -> None:
        """Record that this controller was reached just now."""
        self._seen[controller_id] = time.monotonic()

    def seen_seconds_ago(self, controller_id: str) -> float:
        """Return how long ago this controller was last reached, infinity if it never was."""
        return time.monotonic() - self._seen.get(controller_id, float("-inf"))

    async def ask(self, address: str, entry: int = 0) -> Answer:
        """Return what the controller at `address` reports about itself. Raises DialError within `ask_seconds`."""
        with contextlib.closing(Conversation(self, address)) as conversation:
            return await conversation.ask(entry)

    async def announce(self, address: str, absence: str) -> None:
        """Tell the controller at `address` that this one is about to stop. A failure is ignored. Has no deadline."""
        with contextlib.suppress(OSError, EOFError):
            connection = await self._open(address, None)
            try:
                await self._greet(connection, Hello(purpose="identity", absence=absence, **vars(self.caller)))
            finally:
                connection.abort()

    async def open_client(self, name: str, is_extra: bool = False, reuse: Conversation | None = None) -> Streams:
        """Return a stream to the Dqlite node `name`. A failure raises DialError, or OSError for the local node."""
        if name == self.caller.name:
            return await asyncio.open_unix_connection("\0" + local_node.bind_address(self.caller.dqlite_id)[1:])
        return await self.open_stream(name, "client", is_extra=is_extra, reuse=reuse)

    async def membership(self, name: str, request: MembershipRequest, deadline_seconds: float) -> Outcome:
        """Ask the leader `name` for a membership change, and return its outcome. Raises DialError."""
        reader, writer = await self.open_stream(name, "membership", request)
        try:
            async with asyncio.timeout(deadline_seconds):
                return handshake.decode(Outcome, await _read_frame(reader))
        except TimeoutError as error:
            raise DialError(f"{name} did not finish within {deadline_seconds:g} s; the outcome is unknown") from error
        except (OSError, EOFError) as error:
            raise DialError(f"{name}: {describe(error)}; the outcome is unknown") from error
        finally:
            transports.abort(writer.transport)

    def address_of(self, name: str) -> str:
        """Return the address of the node `name`. Raises DialError."""
        address = self.book.addresses.get(controller_of(name))
        if address is None:
            raise DialError(f"no address is known for {name}")
        return address

    async def connect(self, address: str, limit_seconds: float | None = None) -> tuple[socket.socket, Endpoint]:
        """Resolve the address, and return a non-blocking socket to the first endpoint that accepts. Raises OSError."""
        *other_endpoints, last = await lookup.resolve(
            address, self.book.port, self.lookup_seconds, local_only=self.local_only
        )
        for endpoint in other_endpoints:
            with contextlib.suppress(OSError):
                return await _connect(endpoint, self.timing.reach_seconds), endpoint
        return await _connect(last, limit_seconds), last

    async def open_stream(
        self,
        name: str,
        purpose: Purpose,
        request: MembershipRequest | None = None,
        is_extra: bool = False,
        reuse: Conversation | None = None,
    ) -> Streams:
        """Return a stream to the node `name`, whose controller has accepted `purpose`. Raises DialError.

        If possible, this takes over the connection of the `reuse` conversation, which saves a TLS handshake.
        """
        address = self.address_of(name)
        connection: _Connection | None = None
        try:
            async with asyncio.timeout(self.connect_seconds):
                hello = self.caller.hello(purpose, name, request, is_extra=is_extra)
                answer = None
                if reuse is not None and (connection := reuse._detach(controller_of(name))) is not None:
                    try:
                        answer = await self._greet(connection, hello)
                    except (RefusedByPeer, Unsupported):
                        raise
                    except (OSError, EOFError):
                        connection.abort()  # A busy or restarted controller closed it, but may accept a new one.
                if connection is None or answer is None:
                    connection = await self._open(address, controller_of(name))
                    answer = await self._greet(connection, hello)
        except BaseException as error:
            if connection is not None:
                connection.endpoint.avoid()
                connection.abort()
            if isinstance(error, (OSError, EOFError, BadCredentials)) and not isinstance(error, DialError):
                raise DialError(f"{name} at {address}: {describe(error)}") from error
            raise
        return connection.streams

    async def _open(self, address: str, controller_id: str | None) -> _Connection:
        """Connect to `controller_id` (None: to any controller). Raises OSError or BadCredentials."""
        contexts = self.keyring.current() if self.keyring is not None else None
        stream, endpoint = await self.connect(address)
        writer: asyncio.StreamWriter | None = None
        try:
            if contexts is None:
                reader, writer = await asyncio.open_connection(sock=stream)
            else:
                reader, writer = await _open_tls(stream, contexts.client)
            peer = contexts.identify(writer.get_extra_info("ssl_object")) if contexts is not None else None
            if peer is not None and controller_id is not None:
                handshake.check_peer(peer, controller_id)
        except BaseException:
            endpoint.avoid()
            if writer is not None:
                transports.abort(writer.transport)
            raise
        return _Connection((reader, writer), peer, endpoint, contexts, time.monotonic())

    async def _greet(self, connection: _Connection, hello: Hello) -> Answer:
        reader, writer = connection.streams
        writer.write(self.encode(hello))
        await writer.drain()
        return self.check_answer(hello, await _read_frame(reader), writer.get_extra_info("socket"), connection.peer)

    def check_answer(self, hello: Hello, body: bytes, stream: socket.socket, peer: tls_contexts.Peer | None) -> Answer:
        """Parse the response to `hello`, and pass it to `on_answer`. Raises OSError if `stream` must not be used.

        Every caller's handshake ends here, whatever does its I/O. A refused "identity" Hello is left to the caller.
        """
        answer = handshake.decode(Answer, body)
        if peer is not None and answer.controller_id not in ("", peer.controller_id):
            claim = f"it claims to be member {answer.controller_id}"
            raise handshake.WrongPeer(f"{claim}, but presented the certificate of {peer}")
        self._check_user(stream, answer)
        self._note(answer, peer)
        if hello.purpose == "identity":
            return answer
        if not answer.accepted:
            address = self.book.describe(self.address_of(hello.target))
            raise RefusedByPeer(f"{hello.target} at {address} refused the connection: {answer.reason}", answer)
        if problem := peer_version.find_problem(answer):
            raise Unsupported(f"member {answer.controller_id} {problem}: {compatible_versions.REMEDY}")
        return answer

    def _check_user(self, stream: socket.socket, answer: Answer) -> None:
        """Raise ConnectionError if TLS is off and another user's program has accepted this connection.

        Such a program would receive the rows, or could announce a newer epoch. A client running as root may connect to
        any user's member.
        """
        is_exempt = self.keyring is not None or (os.geteuid() == 0 and not self.caller.dqlite_id)
        if answer.accepted and not is_exempt and not peer_user.is_trusted(stream):
            raise ConnectionError("it closed the connection, or is running as another user")

    def _note(self, answer: Answer, peer: tls_contexts.Peer | None) -> None:
        """Pass the response to `on_answer`. Raises DialError if the response cannot be trusted."""
        # A newer epoch would make this node give up its data. A removed controller must not be able to cause that.
        if peer is not None and peer.retired and newer_epoch(self.caller.epoch, answer.superseded or answer.epoch):
            raise DialError(
                f"{peer} announced a newer epoch, but the authority that signed its certificate has been replaced"
            )
        self.on_answer(msgspec.structs.replace(answer, changes=None) if peer is not None and peer.retired else answer)
        if answer.process in self.barred:
            raise Barred(f"a second process of member {answer.controller_id} is responding there")


async def _connect(endpoint: Endpoint, limit_seconds: float | None) -> socket.socket:
    stream = socket.socket(family(endpoint.ip), socket.SOCK_STREAM)
    try:
        stream.setblocking(False)
        async with asyncio.timeout(limit_seconds):
            await asyncio.get_running_loop().sock_connect(stream, endpoint.pair)
        prepare(stream)
    except BaseException:
        endpoint.avoid()
        stream.close()
        raise
    return stream


async def _open_tls(stream: socket.socket, context: ssl.SSLContext) -> Streams:
    """Open a TLS connection. Unlike asyncio.open_connection, this does not wait for the other side when cancelled."""
    loop = asyncio.get_running_loop()
    plain, _ = await loop.create_connection(asyncio.Protocol, sock=stream)
    reader = asyncio.StreamReader(loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    try:
        transport = await loop.start_tls(plain, protocol, context, ssl_shutdown_timeout=_CLOSE_SECONDS)
    except BaseException:
        plain.abort()
        raise
    if transport is None:
        raise ConnectionResetError("the connection was closed as soon as it was opened")
    protocol.connection_made(transport)
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)


class Conversation:
    """Repeatedly asks one controller for its identity, reusing one connection for as long as it lasts.

    With `patient` and TLS, a request continues for a while after its caller has timed out, and the late response is
    discarded. Otherwise each timeout would cost a new handshake, which keeps an overloaded machine overloaded.
    """

    def __init__(self, dialer: Dialer, address: str, *, patient: bool = False) -> None:
        self.address = address
        self._dialer = dialer
        self._patient = patient
        self._open: _Connection | None = None
        self._exchange: asyncio.Task[Answer] | None = None

    async def ask(self, entry: int = 0) -> Answer:
        """Return the Answer, or raise DialError within `ask_seconds`. With `entry`, also ask about that log entry."""
        dialer = self._dialer
        try:
            async with asyncio.timeout(dialer.timing.ask_seconds):
                if self._exchange is not None and not self._exchange.done():
                    await asyncio.wait([self._exchange])
                if self._patient and dialer.keyring is not None:
                    exchange = self._exchange = asyncio.create_task(self._ask(entry))
                    exchange.add_done_callback(lambda task: task.cancelled() or task.exception())
                    await asyncio.wait([exchange])  # From Python 3.14 on, asyncio.shield would log a late failure.
                    answer = exchange.result()
                else:
                    answer = await self._ask(entry)
        except (ssl.SSLError, handshake.WrongPeer) as error:
            kind = UnknownAuthority if getattr(error, "reason", None) == tls_contexts.UNKNOWN_AUTHORITY else Distrusted
            raise kind(f"{dialer.book.describe(self.address)}: {describe(error)}") from error
        except (OSError, EOFError, BadCredentials) as error:
            raise DialError(f"{dialer.book.describe(self.address)} is not responding: {describe(error)}") from error
        if not answer.accepted:
            self.look_elsewhere()
            raise RefusedByPeer(f"{dialer.book.describe(self.address)} refused the connection: {answer.reason}", answer)
        if answer.controller_id:
            dialer.saw(answer.controller_id)
        return answer

    async def _ask(self, entry: int) -> Answer:
        dialer = self._dialer
        hello = Hello(
            purpose="identity", entry=entry, dropped=dialer.dropped, changes=dialer.changes, **vars(dialer.caller)
        )
        try:
            async with asyncio.timeout(_PATIENCE * dialer.timing.ask_seconds):
                if self._open is not None:
                    try:
                        return await dialer._greet(self._open, hello)
                    except (OSError, EOFError):
                        self._disconnect()  # The old connection is closed, but a new one may still work.
                self._open = await dialer._open(self.address, None)
                return await dialer._greet(self._open, hello)
        except BaseException:
            if self._open is not None:
                self._open.endpoint.avoid()
            self._disconnect()
            raise

    def _detach(self, controller_id: str) -> _Connection | None:
        """Hand over the TLS connection if it is idle, and equivalent to a new connection to this controller."""
        connection = self._open
        keyring = self._dialer.keyring
        is_idle = self._exchange is not None and self._exchange.done()
        if not is_idle or connection is None or connection.peer is None or keyring is None:
            return None
        is_fresh = time.monotonic() - connection.opened_at < _REUSE_SECONDS and connection.contexts is keyring.current()
        if not is_fresh or connection.peer.controller_id != controller_id:
            return None
        self._open = None
        return connection

    @property
    def has_alternative(self) -> bool:
        """Return whether the open connection is to one of several IP addresses of a host name."""
        return self._open is not None and self._open.endpoint.has_alternative

    def look_elsewhere(self) -> None:
        """Close the connection because the wrong controller responded, and prefer the host's other IP addresses."""
        if self._open is not None:
            self._open.endpoint.avoid()
        self.close()

    def close(self) -> None:
        """Close the connection. Do not call this while `ask` is running, unless it has been cancelled."""
        if self._exchange is not None:
            self._exchange.cancel()
        self._disconnect()

    def _disconnect(self) -> None:
        if self._open is not None:
            self._open.abort()
            self._open = None


def prepare(stream: socket.socket) -> None:
    """Set the socket options for a connection between controllers: no Nagle delay, and a short dead-peer timeout."""
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    transports.end_if_silent(stream, _SILENCE_SECONDS)


def describe(error: BaseException) -> str:
    """Return what went wrong, worded to follow the peer's name, as in "<peer>: no response in time"."""
    if isinstance(error, TimeoutError):
        return "no response in time"
    if isinstance(error, asyncio.IncompleteReadError):
        return "it closed the connection during the preamble"
    if isinstance(error, OSError | EOFError):
        return tls_contexts.explain(error)
    return str(error)


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    header = await reader.readexactly(handshake.HEADER.size)
    return await reader.readexactly(handshake.body_length(header))
