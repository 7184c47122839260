"""The network side of a controller (a real proxy and dialer), and test operations on a pair of them."""

from __future__ import annotations

import asyncio
import secrets
import socket
import ssl
import time
from typing import Any

import pytest

from dbaccessor import __version__
from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.local_node import MemberFact
from dbaccessor.dqlite.protocol import wire
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.network import handshake
from dbaccessor.network.dial import AddressBook, Caller, Dialer
from dbaccessor.network.handshake import Answer, Hello, MembershipRequest, Outcome
from dbaccessor.network.raft_terms import Terms
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.state.identity import Epoch, node_name
from samples import timings

EPOCH = Epoch(1, "aa")
MEGABYTES = 8 << 20


class ProxyOfNoNode(Proxy):
    """The real proxy, except that it does not query a node for the leader and the members."""

    async def _current_facts(self) -> Answer:
        return self.facts


class Controller:
    """A controller reduced to its networking: a real proxy and dialer, with an abstract socket in place of the node."""

    def __init__(self, controller_id: str, keyring: Keyring | None) -> None:
        self.controller_id = controller_id
        self.dqlite_id = secrets.randbelow(1 << 62) + 1
        self.name = node_name(controller_id, self.dqlite_id)
        self.hellos: list[Hello] = []
        self.refused: list[str] = []
        self.proxy = ProxyOfNoNode(
            self._done, self.hellos.append, terms=lambda: self.terms, on_refused=self.refused.append
        )
        self.proxy.facts = Answer(
            accepted=True,
            controller_id=controller_id,
            cluster_uuid="u",
            epoch=EPOCH,
            dqlite_id=self.dqlite_id,
            name=self.name,
            running=True,
            version=__version__,
        )
        self.terms: Terms | None = self.run(1)
        self.answers: list[Answer] = []
        caller = Caller("u", EPOCH, controller_id, self.dqlite_id)
        self.dialer = Dialer(caller, AddressBook(), timings.PATIENT, self.answers.append)
        self.raft_dialer = RaftDialer(self.dialer, self.proxy.thread, lambda: lambda _: None)
        self.use(keyring)
        self.node = socket.socket(socket.AF_UNIX)
        self.node.bind("\0" + local_node.bind_address(self.dqlite_id)[1:])
        self.node.listen()
        self.node.settimeout(5)

    def use(self, keyring: Keyring | None) -> None:
        self.dialer.keyring = self.proxy.keyring = keyring

    def meet(self, other: Controller) -> None:
        assert other.proxy.listening is not None
        ip, port = other.proxy.listening
        self.dialer.book = AddressBook(port, {other.controller_id: ip})

    def outsider(self, keyring: Keyring | None) -> Dialer:
        """Return a dialer for a program on this controller's host that knows its address."""
        assert self.proxy.listening is not None
        ip, port = self.proxy.listening
        made = Dialer(Caller("u", EPOCH), AddressBook(port, {self.controller_id: ip}), timings.PATIENT)
        made.keyring = keyring
        return made

    def run(self, term: int, dqlite_id: int = 0) -> Terms:
        """Return the `Terms` of a node that has just started in this term."""
        terms = Terms(dqlite_id or self.dqlite_id)
        terms.begin(term)
        return terms

    async def _done(self, request: MembershipRequest) -> Outcome:
        return Outcome(True, f"{request.operation} of {request.controller_id}")


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def raw(controller: Controller) -> socket.socket:
    assert controller.proxy.listening is not None
    return socket.create_connection(controller.proxy.listening, timeout=5)


def wait_for_log(caplog: pytest.LogCaptureFixture, words: str) -> None:
    """Wait for a log message, which the other side of a connection writes asynchronously."""
    deadline = time.monotonic() + 5
    while words not in caplog.text:
        assert time.monotonic() < deadline, caplog.text
        time.sleep(0.01)


def connect(zero: Controller, one: Controller) -> tuple[socket.socket, socket.socket]:
    """Return both ends of a Raft connection: the one that libdqlite gets, and the one that the other node accepts."""
    near = socket.socket(fileno=zero.raft_dialer.connect(one.name))
    far, _ = one.node.accept()
    for stream in (near, far):
        stream.settimeout(10)
    return near, far


def connect_for_payload(zero: Controller, one: Controller) -> tuple[socket.socket, socket.socket]:
    """Like `connect`, but also start a gigabyte-sized request, so that any bytes may follow as its body."""
    near, far = connect(zero, one)
    beginning = wire.HELLO + wire.HEADER.pack(1 << 27, 0, 0, 0)
    near.sendall(beginning)
    with far.makefile("rb") as arriving:
        assert arriving.read(len(beginning)) == beginning
    return near, far


def frame(stream: ssl.SSLSocket) -> bytes:
    def take(count: int) -> bytes:
        data = b""
        while len(data) < count:
            part = stream.recv(count - len(data))
            assert part, "the connection ended in the middle of a frame"
            data += part
        return data

    return take(handshake.body_length(take(handshake.HEADER.size)))


def ask(controller: Controller) -> Answer:
    return asyncio.run(controller.dialer.ask("127.0.0.1"))


def joining(controller: Controller, operation: Any = "join") -> MembershipRequest:
    return MembershipRequest(
        operation=operation,
        controller_id=controller.controller_id,
        dqlite_id=controller.dqlite_id,
        name=controller.name,
    )


def members(*controllers: Controller) -> tuple[MemberFact, ...]:
    return tuple(MemberFact(c.dqlite_id, c.name, "voter") for c in controllers)
