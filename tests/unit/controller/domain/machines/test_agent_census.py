"""The metrics and the machine list show the same agent presence, and idle models are rarely read."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from controller.domain.machines import agent_secrets
from controller.domain.machines.agent_census import AgentCensus
from controller.domain.machines.service import Machines
from controller.domain.models import store
from controller.domain.models.model import new_uuid
from controller.domain.models.service import Models
from controller.domain.presence import tables as presence
from controller.domain.presence.tables import Agent, Heartbeat
from fakes import jumping_loop, presence_world
from fakes.sqlite_database import MODEL, SqliteDatabase

AGENTS = [Agent("web-uuid", f"machine-{n}") for n in range(3)]


class World:
    """The `web` model has four machines: three with a connected, a lost and an unseen agent, and one with no secret."""

    def __init__(self, *, manual: bool = True) -> None:
        self.controller = presence_world.controller_database()
        self.own = SqliteDatabase(*MODEL)
        self.models = Models(SimpleNamespace(database=lambda n: self.controller if n == "controller" else self.own))
        self.machines = Machines(self.models, None)
        self.census = AgentCensus(self.controller, self.models)
        jumping_loop.run(self._fill(manual))

    async def _fill(self, manual: bool) -> None:
        await self.controller.run(lambda tx: store.add(tx, "web-uuid", "web", ""))
        await self.machines.add("web", [new_uuid() for _ in range(4)], manual=manual)
        for agent in AGENTS:
            await self.own.run(lambda tx, tag=agent.tag: agent_secrets.set_secret(tx, tag, "hash"))
        await self.controller.run(lambda tx: presence.report(tx, "2", Heartbeat("a", 1), AGENTS[:2], AGENTS[1:2]))

    async def counts_after(self, seconds: int) -> dict[str, int]:
        for _ in range(seconds // 5):
            await asyncio.sleep(5)
            await self.census.poll()
        return {state: count for state, count in self.census.report()["agents"].get("web", {}).items() if count}


def test_the_census_and_the_list_of_machines_agree():
    world = World()

    counts = jumping_loop.run(world.counts_after(30))
    listed = jumping_loop.run(world.machines.with_agents("web"))

    assert counts == {"connected": 1, "lost": 1, "not-seen": 1}
    assert [machine.agent for machine in listed] == ["connected", "lost", "not-seen", ""]
    assert [machine.agent_controller for machine in listed] == ["2", "", "", ""]


def test_the_note_names_the_model_of_an_agent_that_stays_lost():
    world = World()

    async def play() -> None:
        await world.counts_after(30)
        assert world.census.note is None
        await world.counts_after(40)
        assert "1 agent" in world.census.note and "hactl machines --model web" in world.census.note
        await world.controller.run(lambda tx: presence.report(tx, "2", Heartbeat("b", 2), AGENTS[1:2], []))
        await world.counts_after(5)
        assert world.census.note is None

    jumping_loop.run(play())


def test_a_cloud_machine_counts_once_it_has_started():
    world = World(manual=False)

    async def play() -> None:
        assert await world.counts_after(60) == {}
        world.own.sqlite.execute("UPDATE machine SET state = 'started' WHERE number >= 2")
        assert await world.counts_after(15) == {"not-seen": 1}

    jumping_loop.run(play())


def test_removed_machines_and_models_are_forgotten():
    world = World()

    async def play() -> None:
        await world.counts_after(60)
        await world.machines.remove("web", [1, 2])
        assert await world.counts_after(5) == {"connected": 1}
        assert list((await presence.sightings(world.controller)).controllers) == AGENTS[:1]
        await world.models.destroy("web")
        await world.controller.run(lambda tx: presence.expire(tx, "2", Heartbeat("a", 1)))
        assert await world.counts_after(5) == {}
        assert (await presence.sightings(world.controller)).controllers == {}

    jumping_loop.run(play())


def test_an_idle_model_is_read_twice_in_ten_minutes():
    world = World()
    world.own.run = AsyncMock(wraps=world.own.run)

    jumping_loop.run(world.counts_after(600))

    assert world.own.run.await_count == 2
