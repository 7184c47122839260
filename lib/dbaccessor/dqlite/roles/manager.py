"""Applies role changes, one at a time, while the local node is the leader."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, closing, nullcontext
from typing import Protocol

from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Connection, Role
from dbaccessor.dqlite.roles import changes
from dbaccessor.dqlite.roles.changes import Assign, Change, Transfer, Wait
from dbaccessor.dqlite.roles.health import HealthWatch, Survey
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_CHECK_SECONDS = 0.5
# One change often enables the next within a heartbeat or two, so check more frequently for this long.
_BRISK_SECONDS = 1.0
_BRISK_PAUSE_SECONDS = 0.05


class Leader(Protocol):
    """The local node, and what it knows of the other members."""

    def survey(self) -> Survey | None:
        """Return the cluster as last seen, or None if the node does not lead."""

    async def poll(self) -> None:
        """Ask all members for a new report."""

    async def connect(self) -> Connection:
        """Return a new connection to the node. Raises DbAccessorError or OSError."""

    def drained(self) -> AbstractAsyncContextManager[None]:
        """Let the open transactions finish, and make new ones wait until the block ends."""


class RoleManager:
    """Assigns the roles while the local node leads.

    Hold `lock` to add or remove a member, because raft accepts only one change of the configuration at a time.

    `pending` describes the change in progress or what it is waiting for, and is "" if there is none. `health` holds the
    latest assessment of the members, and is empty unless the node is the leader. `assign` changes the role of the
    member with the given Dqlite id.
    """

    def __init__(self, leader: Leader, assign: Callable[[int, Role], Awaitable[None]]) -> None:
        self.lock = asyncio.Lock()
        self.pending = ""
        self._leader = leader
        self._assign = assign
        self.health = HealthWatch()
        self._urgent = asyncio.Event()
        self._failure = ""

    async def run(self) -> None:
        """Adjust the roles until cancelled."""
        while True:
            await ticks.next_tick(_CHECK_SECONDS, self._urgent)
            urgent = self._urgent.is_set()
            self._urgent.clear()
            if isinstance(self._plan(self._leader.survey()), Assign | Transfer) or urgent:
                async with self.lock:
                    await self.settle(_BRISK_SECONDS)

    def check_now(self) -> None:
        """Call this after a member was added or removed."""
        self._urgent.set()

    async def settle(self, limit_seconds: float) -> None:
        """Change roles until nothing is left to do, the time is up, or a change fails. The caller must hold `lock`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limit_seconds
        try:
            while await self._step():
                if loop.time() >= deadline:
                    return
                await asyncio.sleep(_BRISK_PAUSE_SECONDS)
        except (errors.DbAccessorError, OSError) as error:
            if str(error) != self._failure:
                log.warning("cannot change roles right now: %s", error)
            self._failure = str(error)

    async def _step(self) -> bool:
        """Make the next change, based on fresh reports and the node's current members. Return whether to continue."""
        await self._leader.poll()
        if (survey := self._leader.survey()) is None:
            return False
        with closing(await self._leader.connect()) as connection:
            change = self._plan(dataclasses.replace(survey, members=await connection.cluster()))
            if isinstance(change, Assign):
                await self._assign(change.member.dqlite_id, change.role)
                log.info("%s is now a %s: %s", change.member.name, change.role, change.reason)
            elif isinstance(change, Transfer):
                leader_report = survey.reports.get(survey.leader_id)
                is_planned = leader_report is not None and leader_report.retiring and not leader_report.ailing
                async with self._leader.drained() if is_planned else nullcontext():
                    await connection.transfer(change.member.dqlite_id)
                log.warning("handed leadership to %s: %s", change.member.name, change.reason)
        self._failure = ""
        return isinstance(change, Assign | Wait)

    def _plan(self, survey: Survey | None) -> Change | None:
        change = None
        if survey is None:
            self.health = HealthWatch()
        else:
            cluster = self.health.judge(survey, asyncio.get_running_loop().time())
            change = changes.next_change(cluster, survey.leader_id)
        if change is None:
            self.pending = self._failure = ""
        else:
            self.pending = f"{_describe(change)}: {self._failure}" if self._failure else _describe(change)
        return change


def _describe(change: Change) -> str:
    match change:
        case Assign(member, role):
            return f"making {member.name} a {role}"
        case Transfer(member):
            return f"handing leadership to {member.name}"
        case Wait(reason):
            return reason
