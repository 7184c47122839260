"""A fake cluster as the leader's worker sees it, with the members in a list. For tests of dbaccessor.member.leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, cast

import pytest

from dbaccessor import errors, timing
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.dqlite.roles.health import Report, Survey
from dbaccessor.dqlite.roles.manager import RoleManager
from dbaccessor.member import node_rows
from dbaccessor.member.leader.local_leader import Leading
from dbaccessor.member.leader.membership import Membership
from dbaccessor.network.handshake import MembershipRequest
from fakes import jumping_loop

TIMING = timing.for_latency()
CONF = ControllerConf(
    controller_id="0",
    generation=5,
    cluster_uuid="u",
    db_bind_addresses={str(n): f"10.0.0.{10 + n}" for n in range(6)},
)


def named(n: int, role: Role = Role.VOTER) -> Member:
    return Member(100 + n, f"controller-{n}-{100 + n}", role)


def request(operation: str, n: int, dqlite_id: int | None = None) -> MembershipRequest:
    dqlite_id = 100 + n if dqlite_id is None else dqlite_id
    return MembershipRequest(
        operation=cast(Any, operation),
        controller_id=str(n),
        dqlite_id=dqlite_id,
        name=f"controller-{n}-{dqlite_id}",
        generation=4,
    )


class Leader:
    """A cluster led by controller 0, as the role manager and `Membership` see it.

    `requests` records the requests to its node. Members store each configuration change after a short delay.
    """

    def __init__(self, members: list[Member], alive: set[int] | None = None) -> None:
        self.members = members
        self.alive = {m.dqlite_id for m in members} if alive is None else {100 + n for n in alive}
        self.died: set[int] = set()  # Members that died after they were last probed.
        self.retiring: set[int] = set()
        self.requests: list[str] = []
        self.conf = CONF
        self.leads = True
        self.refusal: errors.DbAccessorError | None = None
        self.connected = 0
        self.timing = TIMING
        self.roles = RoleManager(cast(Any, self), self.assign)
        self._stored = tuple(members)

    def leading(self) -> Leading | None:
        return Leading(100, self.conf, tuple(self.members), frozenset(self.alive), "u") if self.leads else None

    def survey(self) -> Survey | None:
        retiring = self.retiring | {100 + int(n) for n in self.conf.departed}
        reports = {i: Report(self._stored, retiring=i in retiring) for i in self.alive}
        return Survey(100, tuple(self.members), reports, None, self.timing) if self.leads else None

    def remember_unlisted(self, controller_id: str, address: str, generation: int) -> None:
        self.requests.append(f"remember {controller_id} at {address}, generation {generation}")

    async def poll(self) -> None:
        self.alive -= self.died

    async def connect(self) -> Leader:
        self.connected += 1
        return self

    async def cluster(self) -> tuple[Member, ...]:
        await asyncio.sleep(0)  # Let other tasks run, as a network call would.
        return tuple(self.members)

    async def add(self, dqlite_id: int, name: str) -> None:
        self._change(f"add {name}", [*self.members, Member(dqlite_id, name, Role.SPARE)])
        self.alive.add(dqlite_id)

    async def remove(self, dqlite_id: int) -> None:
        self._change(f"remove {dqlite_id}", [m for m in self.members if m.dqlite_id != dqlite_id])

    async def assign(self, dqlite_id: int, role: Role) -> None:
        members = [Member(m.dqlite_id, m.name, role) if m.dqlite_id == dqlite_id else m for m in self.members]
        self._change(f"assign {dqlite_id} {role}", members)

    def drained(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    async def transfer(self, dqlite_id: int) -> None:
        self.requests.append(f"transfer {dqlite_id}")
        self.leads = False

    def _change(self, request: str, members: list[Member]) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.requests.append(request)
        self.members = members
        asyncio.get_running_loop().call_later(0.15, setattr, self, "_stored", tuple(members))

    def close(self) -> None:
        pass


class Gate:
    """The gate through which `Membership` sends its changes to the node."""

    def __init__(self, leader: Leader) -> None:
        self.add, self.remove = leader.add, leader.remove
        self._leader = leader

    async def members(self) -> tuple[Member, ...]:
        return await (await self._leader.connect()).cluster()


def play(leader: Leader, work: Callable[[Membership], Awaitable[Any]]) -> Any:
    async def inside() -> Any:
        async with asyncio.timeout(60):
            return await work(Membership(leader, Gate(leader), leader.roles, leader, None))

    return jumping_loop.run(inside())


def failing(monkeypatch: pytest.MonkeyPatch, name: str, times: int) -> list[errors.NotReady]:
    """Make a registry function fail this many times before it succeeds."""
    works = getattr(node_rows, name)
    refusals = [errors.NotReady("no leader") for _ in range(times)]

    async def fails(*arguments: Any) -> Any:
        if refusals:
            raise refusals.pop()
        return await works(*arguments)

    monkeypatch.setattr(node_rows, name, fails)
    return refusals
