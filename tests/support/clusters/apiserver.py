"""A real API server on a loopback address, backed by fakes. It uses real TLS with the charm's certificates."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from controller.api import connection, dial, passwords
from controller.api.certificate import ServerCertificate
from controller.api.connection import Connection
from controller.api.limits import Limits
from controller.api.messages import LoginParams, RPCError
from controller.api.scopes import HostPort
from controller.apiserver.pages import Sources
from controller.apiserver.server import Server, listen
from dbaccessor.network.tls.tls_contexts import Keyring
from fakes.fake_domain import Fakes, servers
from samples.certificate_authority import TestAuthority
from samples.statuses import typed

SECRET = passwords.new_secret()
EVERYBODY = servers(["10.0.0.1:17070"], ["10.0.0.2:17070", "[fd00::2]:17070"])

Play = Callable[["Served"], Awaitable[None]]


class Served:
    """A running server, and helpers for connecting to it."""

    def __init__(
        self,
        root: Path,
        limits: Limits | None = None,
        controller_id: str = "0",
        like: Served | None = None,
        host: str = "127.0.0.1",
        port: int = 0,
    ):
        self._host = host
        self._wanted_port = port
        self.listener: socket.socket | None = None
        self.authority = like.authority if like is not None else TestAuthority()
        self.directory = self.authority.write(root / f"tls-{controller_id}", controller_id)
        self.ca_cert = self.authority.current.certificate
        self.fakes = Fakes(self.ca_cert)
        self.dialled = 0
        self.unwell = ""
        self.certificate = ServerCertificate(Keyring(self.directory, controller_id))
        sources = Sources(lambda: self.unwell, _metrics, _document, _document)
        self.server = Server(self.fakes.domain, sources, self._context, limits)
        self._running: asyncio.Task[None] | None = None

    def _context(self) -> ssl.SSLContext:
        self.dialled += 1
        return self.certificate.context()

    async def start(self) -> None:
        self.listener = listen(self._host, self._wanted_port)
        self._running = asyncio.create_task(self.server.run(self.listener))

    async def stop(self) -> None:
        """Stop the server as a controller would. Afterwards nothing listens at its address."""
        if self._running is not None:
            self._running.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._running
            self._running = None
        if self.listener is not None:
            self.listener.close()

    @property
    def port(self) -> int:
        assert self.listener is not None
        return int(self.listener.getsockname()[1])

    @property
    def address(self) -> HostPort:
        return HostPort(self._host, self.port)

    @property
    def context(self) -> ssl.SSLContext:
        """Return a new TLS context that the test is free to modify."""
        return connection.client_context.__wrapped__(self.ca_cert)

    async def connect(self, **told: Any) -> Connection:
        async with asyncio.timeout(10):
            return await connection.connect(self.address, self.context, **told)

    async def enter(self, tag: str = "user-admin", secret: str = "pw", **told: Any) -> Connection:
        """Connect and log in."""
        made = await self.connect(**told)
        await made.login(LoginParams(auth_tag=tag, credentials=secret))
        return made

    async def raw(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a raw TLS connection, on which the test can send any bytes."""
        return await asyncio.open_connection(self._host, self.port, ssl=self.context, server_hostname="x")

    async def get(self, path: str, *headers: str) -> tuple[int, str]:
        """Send an HTTP GET request. Return the status and the body."""
        reader, writer = await self.raw()
        head = "\r\n".join([f"GET {path} HTTP/1.1", "Host: x", *headers])
        writer.write(f"{head}\r\n\r\n".encode())
        async with asyncio.timeout(20):
            answer = await reader.read()
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()
        top, _, body = answer.decode().partition("\r\n\r\n")
        return int(top.split()[1]), body


@contextlib.asynccontextmanager
async def serving(root: Path, limits: Limits | None = None) -> AsyncIterator[Served]:
    """Run a server for the duration of the block."""
    served = Served(root, limits)
    await served.start()
    try:
        yield served
    finally:
        await served.stop()


def serve(root: Path, play: Play, limits: Limits | None = None) -> None:
    """Run `play` against a new server, then check that no task was leaked."""

    async def run() -> None:
        async with serving(root, limits) as served:
            await play(served)
        left = [t for t in asyncio.all_tasks() if t is not asyncio.current_task()]
        assert left == [], "a task has no owner"

    asyncio.run(run())


async def until(fact: Callable[[], object], what: str, seconds: float = 10) -> None:
    """Poll a condition until it is true."""
    deadline = asyncio.get_running_loop().time() + seconds
    while not fact():
        assert asyncio.get_running_loop().time() < deadline, f"not within {seconds} s: {what}"
        await asyncio.sleep(0.01)


async def _metrics() -> tuple[str, bytes]:
    return "text/plain; version=0.0.4", b"up 1\n"


async def _document():
    return typed({"state": "serving"})


def parsed(body: str) -> Any:
    return msgspec.json.decode(body)


def login(tag: str | None, secret: str | None = "pw", **told: object) -> LoginParams:
    return LoginParams(auth_tag=tag, credentials=secret, **told)  # type: ignore[arg-type]


async def refused(awaitable: object, code: str | None = None) -> str:
    with pytest.raises(RPCError) as raised:
        await awaitable  # type: ignore[misc]
    if code is not None:
        assert raised.value.code == code
    return str(raised.value)


__all__ = [
    "EVERYBODY",
    "SECRET",
    "Play",
    "Served",
    "dial",
    "login",
    "parsed",
    "refused",
    "serve",
    "serving",
    "until",
]
