"""A provisioner that is stopped at any step does no harm, and the next holder of the lease completes its work."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from controller.domain.machines.schedule import Pace
from fakes import jumping_loop
from fakes.fenced_sqlite import Fenced
from fakes.provisioner_world import STRANGER, UUIDS, World, working


@contextlib.asynccontextmanager
async def scenario(world: World) -> AsyncIterator[None]:
    """Start with three machines and an unknown instance. Once the three are running, add a fourth and remove one."""

    async def operator() -> None:
        await world.until(lambda: list(world.states().values()) == ["started"] * 3, "three machines")
        await world.add(1, first=3)
        await world.remove(1)

    world.cloud.make(STRANGER, "model")
    world.cloud.start_seconds = 0.1
    await world.add(3)
    operating = asyncio.create_task(operator())
    try:
        yield
        await operating
    finally:
        operating.cancel()


def is_finished(world: World) -> bool:
    """Return whether the machines and instances are in their final state."""
    return list(world.states().values()) == ["started", "stopped", "started", "started"] and (
        sorted(world.cloud.instances) == [UUIDS[0], UUIDS[2], UUIDS[3], STRANGER]
    )


def judge(world: World) -> None:
    assert is_finished(world)
    assert sorted(world.cloud.made) == sorted([STRANGER, *UUIDS[:4]]), "a machine had more than one instance"
    assert world.cloud.ended == [UUIDS[1]]


def _steps() -> list[str]:
    steps: list[str] = []

    async def story() -> None:
        async def count(what: str) -> None:
            steps.append(what)

        world = World()
        async with scenario(world), working(world.holder(step=count)):
            await world.until(lambda: is_finished(world), "the end of the story")
            await asyncio.sleep(Pace().sweep)
        judge(world)

    jumping_loop.run(story())
    return steps


STEPS = _steps()


def test_steps_cover_every_provider_and_database_call():
    around = {f"{when} {what}" for when in ("before", "after") for what in ("start", "stop", "list", "write")}

    assert set(STEPS) == around | {"before read"}


@pytest.mark.parametrize("wakes", [False, True], ids=["killed", "asleep"])
@pytest.mark.parametrize("at", range(len(STEPS)))
def test_next_holder_completes_work_stopped_at_any_step(at: int, wakes: bool):
    async def story() -> None:
        world = World()
        left, stopped, awake = at, asyncio.Event(), asyncio.Event()

        async def maybe_stop(what: str) -> None:
            nonlocal left
            left -= 1
            if left < 0:
                stopped.set()
                await awake.wait()

        async with scenario(world):
            # The worst case: its lease check never fails, and it is not cancelled.
            first = asyncio.create_task(world.holder(1, maybe_stop).run())
            await stopped.wait()
            async with working(world.holder(2)):
                await world.until(lambda: is_finished(world), "the next holder to have done everything")
                if wakes:
                    awake.set()
                    (ended,) = await asyncio.gather(first, return_exceptions=True)
                    assert isinstance(ended, Fenced)
                await asyncio.sleep(2 * Pace().sweep)
        first.cancel()
        await asyncio.gather(first, return_exceptions=True)
        judge(world)

    jumping_loop.run(story())
