"""The cluster as its leader's worker sees it, with a list for the members: for tests of dbaccessor.member.leader."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

import jumpingloop
from dbaccessor import errors, timing
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.connection import Member, Role
from dbaccessor.member.leader.duties import LeaderDuties
from dbaccessor.member.leader.membership import Membership
from dbaccessor.member.sharedstate import Leading
from dbaccessor.network.preamble import MembershipRequest
from dbaccessor.schema import noderows

# A cluster with a silent member is never at its target, and is waited for so long.
TIMING = dataclasses.replace(timing.for_latency(), settle_seconds=0.5)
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
    """Controller 0 leads these members. What it is told stands in `told`, and so does when the roles are settled."""

    def __init__(self, members: list[Member], alive: set[int] | None = None) -> None:
        self.members = members
        self.alive = {m.dqlite_id for m in members} if alive is None else {100 + n for n in alive}
        self.died: set[int] = set()  # Since they were asked last.
        self.told: list[str] = []
        self.conf = CONF
        self.leads = True
        self.refusal: errors.DbAccessorError | None = None
        self.connected = 0
        # What else the worker's parts use of the state that they share.
        self.timing = TIMING
        self.databases = SimpleNamespace(database=lambda _: None)
        self.peers = self

    def leading(self) -> Leading | None:
        if not self.leads:
            return None
        return Leading(100, cast(Any, self), self.conf, tuple(self.members), frozenset(self.alive))

    def remember_unlisted(self, controller_id: str, address: str, generation: int) -> None:
        self.told.append(f"remember {controller_id} at {address}, generation {generation}")

    async def round(self) -> None:
        self.alive -= self.died

    async def connect(self, _: float) -> Leader:
        self.connected += 1
        return self

    async def cluster(self) -> tuple[Member, ...]:
        await asyncio.sleep(0)  # The others go on meanwhile, as they do on a network.
        return tuple(self.members)

    async def add(self, dqlite_id: int, name: str) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.told.append(f"add {name}")
        self.members.append(Member(dqlite_id, name, Role.SPARE))
        self.alive.add(dqlite_id)
        asyncio.get_running_loop().call_later(0.15, self._settle, dqlite_id)

    def _settle(self, dqlite_id: int) -> None:
        want = quorum.targets(len(self.members))
        roles = [Role.VOTER] * want.voters + [Role.STANDBY] * want.standbys + [Role.SPARE] * want.spares
        self.members = [Member(m.dqlite_id, m.name, role) for m, role in zip(self.members, roles, strict=True)]
        self.told.append(f"settled {dqlite_id}")

    async def remove(self, dqlite_id: int) -> None:
        self.told.append(f"remove {dqlite_id}")
        self.members = [m for m in self.members if m.dqlite_id != dqlite_id]

    async def transfer(self, dqlite_id: int) -> None:
        self.told.append(f"transfer {dqlite_id}")

    async def assign(self, dqlite_id: int, role: Role) -> None:
        self.told.append(f"assign {dqlite_id} {role}")

    def close(self) -> None:
        pass


def duties_of(leader: Leader, durations: timing.Timing = TIMING) -> LeaderDuties:
    leader.timing = durations
    shared = cast(Any, leader)
    return LeaderDuties(shared, Membership(shared))


def play(leader: Leader, work: Callable[[LeaderDuties], Awaitable[Any]]) -> Any:
    async def inside() -> Any:
        async with asyncio.timeout(20):
            return await work(duties_of(leader))

    return jumpingloop.run(inside())


def failing(monkeypatch: pytest.MonkeyPatch, name: str, times: int) -> list[errors.NotReady]:
    """Let a function of the registry fail so often before it works."""
    works = getattr(noderows, name)
    refusals = [errors.NotReady("no leader") for _ in range(times)]

    async def fails(*arguments: Any) -> Any:
        if refusals:
            raise refusals.pop()
        return await works(*arguments)

    monkeypatch.setattr(noderows, name, fails)
    return refusals
