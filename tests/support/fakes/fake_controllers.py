"""Scripted controllers without sockets, for tests of the agent.

They implement the contract of connection.py. tests/functional/controller/api runs the same agent against real servers.
"""

from __future__ import annotations

import asyncio
import errno
from dataclasses import dataclass, field
from typing import Any

from controller.api import messages
from controller.api.agent.agent_conf import AgentConf
from controller.api.connection import ConnectionEnded
from controller.api.dial import Kind, PeerError
from controller.api.messages import (
    BytesResult,
    EntityPasswords,
    Epoch,
    ErrorResult,
    ErrorResults,
    HostPortsResult,
    LoginParams,
    LoginResult,
    RPCError,
)
from controller.api.scopes import HostPort

TAG = "machine-0"


def host(n: int, m: int = 1) -> HostPort:
    return HostPort(f"10.0.{n}.{m}", 17070)


@dataclass(eq=False)
class FakeController:
    """One controller, which the test can modify freely. `connections` holds its open connections."""

    number: int
    world: World
    alive: bool = True
    silent: bool = False  # Accepts connections but never responds.
    busy_seconds: float = 0.0  # How long it delays each response.
    foreign: bool = False  # Presents someone else's certificate.
    epoch: Epoch | None = None
    login_error: RPCError | None = None
    connections: list[FakeConnection] = field(default_factory=list)
    heard: list[LoginParams] = field(default_factory=list)

    def die(self) -> None:
        self.alive = False
        for connection in list(self.connections):
            connection.end("the connection broke")


class World:
    """The controllers by address, the list that they all publish, and each agent's password."""

    def __init__(self, count: int) -> None:
        self.controllers = [FakeController(n, self) for n in range(count)]
        self.at = {host(c.number): c for c in self.controllers}
        self.published: list[list[HostPort]] = [[host(c.number)] for c in self.controllers]
        self.passwords = {TAG: "first"}
        self.dialled: list[HostPort] = []
        self.cacerts: set[str] = set()
        self.changed = asyncio.Event()
        self.authorities = "the authority"  # The CA that controllers report, and that signs their certificates.
        self.certified_by = {"the authority"}
        self.has_quorum = True
        self.watchers = 0
        self.password_error = ""
        self.forgets_passwords = False  # The response to SetPasswords is lost.
        self.parks_passwords = False  # SetPasswords drops the connection, and only takes effect at `carry_out_parked`.
        self.parked: list[EntityPasswords] = []

    def publish(self, *groups: list[HostPort]) -> None:
        self.published = list(groups)
        self.changed.set()
        self.changed = asyncio.Event()

    def carry_out_parked(self) -> None:
        """Simulate a partitioned controller that comes back and completes its pending requests."""
        for asked in self.parked:
            self.passwords.update({change.tag: change.password for change in asked.changes})
        self.parked.clear()

    def connected(self) -> dict[int, int]:
        """Return the number of open connections to each controller."""
        return {c.number: len(c.connections) for c in self.controllers if c.connections}

    async def connect(self, address: HostPort, conf: AgentConf) -> FakeConnection:
        self.dialled.append(address)
        self.cacerts.add(conf.cacert)
        await asyncio.sleep(0)
        controller = self.at.get(address)
        if controller is None or not controller.alive:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        if controller.silent:
            await asyncio.Event().wait()
        await asyncio.sleep(controller.busy_seconds)
        if controller.foreign or conf.cacert.strip() not in self.certified_by:
            raise PeerError(Kind.CERTIFICATE, "its certificate is of nobody known")
        return FakeConnection(address, controller)


class FakeConnection:
    def __init__(self, address: HostPort, controller: FakeController) -> None:
        self.address = address
        self.controller_id = str(controller.number)
        self.controller = controller
        self.tag = ""
        self._over: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        controller.connections.append(self)

    def end(self, why: str) -> None:
        if not self._over.done():
            self._over.set_result(why)
            self.controller.connections.remove(self)

    async def close(self) -> None:
        self.end("it was closed")

    async def until_over(self) -> str:
        return await asyncio.shield(self._over)

    async def login(self, params: LoginParams, *, deadline_seconds: float = 30) -> LoginResult:
        self._check()
        controller, world = self.controller, self.controller.world
        controller.heard.append(params)
        await asyncio.sleep(0)
        if controller.login_error is not None:
            raise controller.login_error
        if world.passwords.get(params.auth_tag or "") != params.credentials:
            raise RPCError("invalid entity name or password", messages.UNAUTHORIZED)
        if params.epoch and controller.epoch and params.epoch.number > controller.epoch.number:
            raise RPCError("go to another controller", messages.SUPERSEDED)
        self.tag = params.auth_tag or ""
        return LoginResult(controller_tag="controller-u", server_version="3.6.0", epoch=controller.epoch)

    async def call(
        self,
        type: str,
        version: int,
        request: str,
        params: Any = None,
        kind: Any = None,
        *,
        deadline_seconds: float | None = 30,
    ) -> Any:
        self._check()
        await asyncio.sleep(0)
        world = self.controller.world
        match type, version, request:
            case "Machiner", _, _ if not world.has_quorum:
                raise RPCError("there is no quorum", messages.TRY_AGAIN)
            case "Machiner", 5, "APIHostPorts":
                return HostPortsResult(tuple(tuple(group) for group in world.published))
            case "Machiner", 5, "CACert":
                return BytesResult(world.authorities.encode())
            case "Agent", 3, "SetPasswords":
                assert isinstance(params, EntityPasswords)
                if world.password_error:
                    return ErrorResults((ErrorResult(messages.Fault(world.password_error)),))
                (change,) = params.changes
                assert change.tag == self.tag
                if world.parks_passwords:
                    world.parked.append(params)
                    self.end("it was silent for too long")
                    self._check()
                world.passwords[change.tag] = change.password
                if world.forgets_passwords:
                    self.end("the connection broke")
                    self._check()
                return ErrorResults((ErrorResult(),))
        raise RPCError(f"no such request - {type}({version}).{request}", messages.NOT_IMPLEMENTED)

    async def watch(self, type: str, version: int, request: str) -> FakeWatch:
        self._check()
        assert (type, version, request) == ("Machiner", 5, "WatchAPIHostPorts")
        self.controller.world.watchers += 1
        return FakeWatch(self, self.controller.world.changed)

    def _check(self) -> None:
        if self._over.done():
            raise ConnectionEnded(self._over.result())


class FakeWatch:
    def __init__(self, connection: FakeConnection, due: asyncio.Event) -> None:
        self._connection = connection
        self._due = due

    async def __call__(self) -> None:
        over = asyncio.create_task(self._connection.until_over())
        due = asyncio.create_task(self._due.wait())
        try:
            await asyncio.wait([over, due], return_when=asyncio.FIRST_COMPLETED)
            if not due.done():
                raise ConnectionEnded(over.result())
            self._due = self._connection.controller.world.changed
        finally:
            over.cancel()
            due.cancel()
