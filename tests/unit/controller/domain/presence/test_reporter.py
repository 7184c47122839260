"""What a controller reports about its agents, and how rarely it writes."""

from __future__ import annotations

import asyncio

import pytest

from controller.api.scopes import HostPort
from controller.domain.addresses import tables as addresses
from controller.domain.models import store
from controller.domain.presence.tables import Agent
from dbaccessor import errors
from fakes.presence_world import AGENT, World


@pytest.fixture
def world() -> World:
    made = World()
    made.agents["0"].add(AGENT)
    assert made.wait(1) == ["connected"]
    return made


def test_a_cluster_without_agents_writes_nothing():
    world = World()

    assert set(world.wait(60)) == {"not-seen"}
    assert world.database.writes == 0


def test_thousands_of_agents_cost_one_row_for_each_controller_in_five_seconds(world: World):
    world.agents["1"] = {Agent("big", f"machine-{n}") for n in range(4000)}
    world.wait(1)
    before = world.database.sqlite.total_changes

    world.wait(20)

    assert len(world.sightings().controllers) == 4001
    assert world.database.sqlite.total_changes - before == 3 * 4


def test_an_agent_that_leaves_is_lost_after_25_seconds_until_it_returns(world: World):
    world.agents["0"].clear()
    assert world.wait(100) == ["connected"] * 24 + ["lost"] * 76

    world.agents["1"].add(AGENT)
    assert world.wait(1) == ["connected"]


def test_an_agent_that_moves_is_never_lost(world: World):
    for old, new in ("01", "10", "02"):
        world.agents[old].clear()
        assert set(world.wait(10)) == {"connected"}
        world.agents[new].add(AGENT)
        world.wait(1)
        assert world.sightings().controllers[AGENT] == new
    assert set(world.wait(60)) == {"connected"}


def test_grace_period_is_suspended_without_a_quorum(world: World):
    world.agents["0"].clear()
    world.has_quorum = False
    world.wait(300)
    world.has_quorum = True

    assert world.wait(25) == ["connected"] * 24 + ["lost"]


def test_restarted_controller_gives_its_former_agents_a_grace_period(world: World):
    world.start("0")

    assert world.wait(26) == ["connected"] * 25 + ["lost"]


def test_agent_reported_by_an_indefinite_write_is_still_marked_lost(monkeypatch: pytest.MonkeyPatch):
    world = World()
    run = world.database.run

    async def without_answer(fn, *, read_only=False, **_):
        result = await run(fn, read_only=read_only)
        if not read_only:
            raise errors.Indefinite("leadership lost")
        return result

    world.agents["0"].add(AGENT)
    with monkeypatch.context() as patch:
        patch.setattr(world.database, "run", without_answer)
        assert world.wait(1) == ["connected"]
    world.agents["0"].clear()

    assert world.wait(26)[-1] == "lost"


def test_agent_without_a_model_belongs_to_the_controller_model(world: World):
    asyncio.run(world.database.run(store.make_controller_model))
    own = asyncio.run(store.find(world.database, "controller"))
    world.agents["1"].add(Agent("", "machine-7"))

    world.wait(1)

    assert world.sightings().controllers[Agent(own.uuid, "machine-7")] == "1"


def test_agents_are_handed_over_only_to_a_published_address(world: World):
    published = addresses.Published({"2": (HostPort("10.0.0.2", 17070),)}, 1)
    asyncio.run(world.database.run(lambda tx: addresses.publish(tx, addresses.AGENTS, published)))
    world.agents["0"] = {Agent("big", f"machine-{n}") for n in range(9)}

    world.wait(30)

    assert set(world.handed_over) == {(1, "10.0.0.2:17070")}
