"""localjuju's real model and agents on fake hosts, with virtual time, so that dozens of runs take a second.

Every hook is a simplified version of the pulse charm's: the leader records the units that it sees, and checks its
leadership at some point during the hook. A host can lose power at any time, and takes time to boot and to be removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import json
import random
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Any, cast
from unittest import mock

from localjuju import tool_wire
from localjuju.charm_files import Charm
from localjuju.hooks.context import HookContext
from localjuju.hosts.host import Host
from localjuju.server import agent as agents
from localjuju.server import hook_run
from localjuju.server.agent import Agent
from localjuju.server.verbs import Verbs
from localjuju.state.entities import ModelSettings, Unit
from localjuju.state.model import Model
from models.localjuju_model import CHARM

APP = "controller"
_TICK_SECONDS = 0.2
_LEASE_SECONDS = 3.0
_CUT = -9


class NoHost:
    """A fake with the subset of Host that an agent uses."""

    def __init__(self, machine: int, rng: random.Random, folder: Path) -> None:
        self.charm_folder = self.agent_socket = folder
        self.charm_inside = ""
        self.pid = 0
        self._machine = machine
        self._dice = rng
        self._down: asyncio.Future[None] | None = None

    async def boot(self) -> None:
        await asyncio.sleep(self._dice.uniform(0.1, 5))
        self.pid = 100 + self._machine
        self._down = asyncio.get_running_loop().create_future()

    def is_up(self) -> bool:
        return not self.dead

    async def wait_down(self) -> None:
        assert self._down is not None
        await asyncio.shield(self._down)
        await asyncio.sleep(self._dice.choice((0, 0.01, 0.3)))

    async def kill(self) -> None:
        self.pid = 0
        self.cut()

    def cut(self) -> None:
        if self._down is not None and not self._down.done():
            self._down.set_result(None)

    @property
    def dead(self) -> bool:
        return self._down is None or self._down.done()

    async def start(self, argv: list[str], environment: dict[str, str], folder: str) -> str:
        """Return the unit's name in place of a process."""
        return environment["unit"]


class Run:
    """One model with an agent for each unit. `failing` names a hook that fails just before it exits."""

    def __init__(self, rng: random.Random, folder: Path) -> None:
        self._dice = rng
        self._folder = folder
        (folder / "dispatch").touch()
        self.model = Model("run", ModelSettings(lease_seconds=_LEASE_SECONDS), asyncio.get_running_loop().time)
        self.app = self.model.add_app(APP, _charm(), {}, {})
        self.failing = ""
        self.begun: list[str] = []  # Every hook that has started, as "unit name".
        self._agents: dict[str, Agent] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.model.on_change = self._poke

    @property
    def members(self) -> list[str]:
        """The members that are listed in the application databag."""
        (relation,) = self.model.relations.values()
        found: list[str] = json.loads(relation.bag(APP).content.get("members", "[]"))
        return found

    def busy(self) -> dict[str, str]:
        """Return the result of the daemon's `busy` command."""
        try:
            Verbs(mock.Mock(model=self.model)).do_busy().send(None)
        except StopIteration as done:
            return cast(dict[str, str], done.value)
        raise AssertionError("busy is answered at once")

    async def settle(self, seconds: float = 600) -> None:
        async with asyncio.timeout(seconds):
            while self.busy():
                await asyncio.sleep(0.05)

    def add(self) -> None:
        unit = self.model.add_unit(self.app, [])
        host = cast(Host, NoHost(unit.machine, self._dice, self._folder))
        self._agents[unit.name] = Agent(self.model, unit, host, mock.Mock())
        self._tasks[unit.name] = asyncio.create_task(self._run_and_remove(self._agents[unit.name]))

    async def force(self, unit: Unit) -> None:
        agent, task = self._agents.pop(unit.name, None), self._tasks.pop(unit.name, None)
        if agent is None or task is None:
            return
        cast(NoHost, agent.host).cut()
        await agents.stop(task)
        self.model.start_dying(unit)
        await asyncio.sleep(self._dice.choice((0, 3)))  # goal-state still lists the unit during this time.
        self.model.remove_unit(unit, orderly=False)

    def cut_power(self, units: Sequence[str] = ()) -> None:
        """Cut the power of these units, or of all units."""
        for name in units or tuple(self._agents):
            if name in self._agents:
                cast(NoHost, self._agents[name].host).cut()
                self._agents[name].unit.alive = False
                self._agents[name].unit.agent = self.model.status("lost")
        self.model.touch()

    async def _run_and_remove(self, agent: Agent) -> None:
        await agent.run()
        await asyncio.sleep(self._dice.uniform(0, 8))  # Deleting the disk can be slow on a busy machine.
        self._agents.pop(agent.unit.name, None)
        self._tasks.pop(agent.unit.name, None)
        self.model.remove_unit(agent.unit, orderly=True)

    def _poke(self) -> None:
        for agent in self._agents.values():
            agent.poke()

    async def _tick(self) -> None:
        while True:
            self.model.tick_leases(asyncio.get_running_loop().time())
            await asyncio.sleep(_TICK_SECONDS)

    async def _hook(self, agent: Agent, context: HookContext) -> int:
        host = cast(NoHost, agent.host)
        if context.hook is not None:
            self.begun.append(f"{agent.unit.name} {context.hook.name}")
        for writes in (True, False):
            for _ in range(10):
                await asyncio.sleep(self._dice.uniform(0, 0.08))
                if host.dead:
                    return _CUT
            if writes and context.hook is not None:
                for number, members in context.members.items():
                    if context.is_leader():
                        names = json.dumps(sorted([agent.unit.name, *members]))
                        context.write_bag(self.model.relations[number], {"members": names}, app=True)
        return int(context.hook is not None and context.hook.name == self.failing)

    @contextlib.contextmanager
    def going(self) -> Iterator[None]:
        """While the block runs, the agents run this run's hooks and the leases tick."""

        async def run(process: str, say: Any, seconds: float) -> int:
            agent = self._agents[process]
            assert agent._context is not None
            return await self._hook(agent, agent._context)

        async def serve(*_: Any) -> contextlib.AbstractAsyncContextManager[None]:
            await asyncio.sleep(0)
            return _nothing()

        ticking = asyncio.create_task(self._tick())
        with (
            mock.patch.object(hook_run, "run", run),
            mock.patch.object(hook_run, "environment", lambda context, *_: {"unit": context.unit.name}),
            mock.patch.object(tool_wire, "serve", serve),
            mock.patch("localjuju.server.agent.homes.listen"),
        ):
            try:
                yield
            finally:
                for task in (ticking, *self._tasks.values()):
                    task.cancel()


@contextlib.asynccontextmanager
async def _nothing() -> AsyncIterator[None]:
    yield


def _charm() -> Charm:
    return dataclasses.replace(CHARM, name=APP, peers={"db-cluster": "db-cluster"}, options={}, endpoints=())
