"""The agents of a controller that is dead, frozen, or known only from a backup."""

from __future__ import annotations

import asyncio

import pytest

from controller.domain.presence import tables
from fakes.presence_world import AGENT, World


@pytest.fixture
def world() -> World:
    made = World()
    made.agents["0"].add(AGENT)
    made.wait(5)
    return made


@pytest.mark.parametrize("is_restored", [False, True], ids=["dead", "from a backup"])
def test_the_agents_of_a_silent_controller_are_lost_after_30_seconds(world: World, is_restored: bool):
    del world.reporters["0"]
    if is_restored:
        world.database.sqlite.execute("DELETE FROM controller_node WHERE controller_id = '0'")

    assert world.wait(30) == ["connected"] * 29 + ["lost"]


def test_an_agent_that_leaves_a_frozen_controller_is_never_lost(world: World):
    del world.reporters["0"]
    seen = world.wait(20)
    world.agents["1"].add(AGENT)

    assert set(seen + world.wait(60)) == {"connected"}


@pytest.mark.parametrize(("agents", "shown"), [({AGENT}, "connected"), (set(), "lost")])
def test_unfrozen_controller_reports_only_the_agents_that_it_still_has(world: World, agents, shown: str):
    frozen = world.reporters.pop("0")
    world.wait(60)
    world.reporters["0"] = frozen
    world.agents["0"] = agents

    assert set(world.wait(60)) == {shown}


def test_silence_count_is_reset_after_a_lost_quorum(world: World):
    del world.reporters["0"]
    world.wait(25)
    world.has_quorum = False
    world.wait(300)
    world.has_quorum = True

    assert set(world.wait(30)) == {"connected"}


def test_a_late_expiry_spares_a_controller_with_a_newer_heartbeat(world: World):
    old = asyncio.run(tables.heartbeats(world.database.query))["0"]
    world.wait(5)

    asyncio.run(world.database.run(lambda tx: tables.expire(tx, "0", old)))

    assert world.sightings().presence(AGENT) == "connected"
