"""When a provisioner reads its machines and polls the provider, and how rarely it does so for an idle model."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import Counter

import pytest

from controller.domain.machines import tables
from controller.domain.machines.schedule import Pace
from fakes import jumping_loop
from fakes.fenced_sqlite import FencedStore
from fakes.provisioner_world import UUIDS, World, working


def test_provisioner_finds_new_machines_promptly():
    async def story() -> None:
        world = World()
        async with working(world.holder()):
            await asyncio.sleep(1)
            await world.add(1)
            begun = asyncio.get_running_loop().time()
            await world.until_states("started")
            assert asyncio.get_running_loop().time() - begun < Pace().again + 0.2

    jumping_loop.run(story())


def test_polling_backs_off_while_a_model_is_idle():
    async def story() -> None:
        world = World()
        looks: list[float] = []

        async def step(what: str) -> None:
            if what == "before list":
                looks.append(asyncio.get_running_loop().time())

        async with working(world.holder(step=step)):
            await asyncio.sleep(3600)
            assert len(looks) < 15
            # A request announced a change, and needed long to make it.
            world.wake.set()
            await asyncio.sleep(5)
            await FencedStore(world.store, world.store.fence).run(lambda tx: tables.add(tx, UUIDS[:1]))
            await world.until(lambda: world.states() == {0: "started"}, "the machine", 5)

    jumping_loop.run(story())


@pytest.mark.parametrize(("provider", "manual"), [(True, False), (True, True), (False, True)])
def test_the_database_of_an_idle_model_with_machines_is_rarely_read(provider, manual):
    async def story() -> None:
        world, steps = World(provider=provider), []

        async def step(what: str) -> None:
            steps.append(what)

        await world.add(2, manual=manual)
        async with working(world.holder(step=step)):
            await asyncio.sleep(3600)
            steps.clear()
            await asyncio.sleep(3600)
            assert len([what for what in steps if manual or "list" not in what]) < 70
            if not manual:
                del world.cloud.instances[UUIDS[0]]
                await world.until(lambda: world.states() == {0: "lost", 1: "started"}, "the loss", Pace().sweep + 1)

    jumping_loop.run(story())


def test_instance_is_kept_when_its_row_vanishes_unannounced():
    async def story() -> None:
        world = World()
        await world.add(2)
        async with working(world.holder()):
            await asyncio.sleep(3600)
            await FencedStore(world.store, world.store.fence).run(lambda tx: tx.execute("DELETE FROM machine"))
            await asyncio.sleep(3 * Pace().idle)
            assert len(world.cloud.instances) == 2

    jumping_loop.run(story())


def test_unused_model_is_polled_only_at_its_first_machine_or_sweep():
    async def is_looked_at(within_seconds: float) -> bool:
        steps: list[str] = []

        async def step(what: str) -> None:
            steps.append(what)

        async with working(World(is_unused=True).holder(step=step)):
            await asyncio.sleep(within_seconds)
        return bool(steps)

    async def story() -> None:
        looked = [await is_looked_at(60) for _ in range(40)]
        assert looked.count(True) < 15  # On average, one in ten.
        assert await is_looked_at(601)

        world = World(is_unused=True)
        async with working(world.holder()):
            await asyncio.sleep(0.1)
            await world.add(1)
            async with asyncio.timeout(1):
                await world.until_states("started")

    random.seed(1)
    jumping_loop.run(story())


def test_unused_models_poll_the_provider_in_a_few_shared_time_slots():
    async def story():
        moments = []

        async def step(what):
            moments.append(round(asyncio.get_running_loop().time(), 3))

        async with contextlib.AsyncExitStack() as stack:
            for _ in range(100):
                await stack.enter_async_context(working(World(is_unused=True).holder(step=step)))
            await asyncio.sleep(Pace().idle)
        assert len(moments) >= 100
        assert 20 < len(set(moments)) <= 41

    random.seed(1)
    jumping_loop.run(story())


def test_simultaneous_provisioners_list_at_different_times():
    async def story():
        moments, turns = [], asyncio.Semaphore(2)

        async def step(what):
            if what == "before list":
                moments.append(round(asyncio.get_running_loop().time(), 3))
            elif "list" not in what:
                await asyncio.sleep(0.013)

        async with contextlib.AsyncExitStack() as stack:
            for _ in range(20):
                world = World(turns=turns)
                await world.add(1)
                await stack.enter_async_context(working(world.holder(step=step)))
            await asyncio.sleep(100)
        assert len(moments) > 100
        assert max(Counter(moments).values()) <= 4

    jumping_loop.run(story())


def test_late_first_turn_does_not_slow_the_sweeps():
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
        world.turns = asyncio.Semaphore(0)
        world.wake.clear()
        async with working(world.holder(2)):
            await asyncio.sleep(100)
            world.turns.release()
            await asyncio.sleep(1)
            world.cloud.instances.clear()
            await world.until(lambda: world.states() == {0: "lost"}, "the loss", Pace().sweep)

    jumping_loop.run(story())
