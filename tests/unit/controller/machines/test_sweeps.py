"""What a provisioner does when the provider's list and the rows differ: unknown instances, and lost machines."""

from __future__ import annotations

import asyncio

import jumpingloop
from controller.machines.schedule import Pace
from provisionerworld import STRANGER, UUIDS, World, working


def test_an_instance_that_no_row_knows_is_stopped_and_those_of_others_are_not():
    async def story() -> None:
        world = World()
        await world.add(1)
        world.cloud.make(STRANGER, "model")
        world.cloud.make("22222222-0000-4000-8000-000000000000", "another model")
        async with working(world.holder()) as task:
            await world.until_states("started")
            await world.until(lambda: world.cloud.ended == [STRANGER], "the stranger to be stopped")
            world.cloud.make(UUIDS[9], "model")
            await world.until(lambda: UUIDS[9] in world.cloud.ended, "one that came later, too", Pace().sweep + 1)
            assert len(world.cloud.instances) == 2
            assert not task.done()

    jumpingloop.run(story())


def test_in_a_new_epoch_what_no_row_knows_is_named_and_left_alone_for_ten_minutes():
    async def story() -> None:
        world = World(epoch=2)
        await world.add(1)
        world.cloud.make(STRANGER, "model")
        provisioner = world.holder(1)
        async with working(provisioner):
            await world.until_states("started")
            await asyncio.sleep(Pace().spare - 2 * Pace().sweep)
            assert world.cloud.ended == []
            assert list(provisioner.report()["spared"]) == [STRANGER]
        begun = asyncio.get_running_loop().time()
        provisioner = world.holder(2)
        async with working(provisioner):
            await world.until(lambda: world.cloud.ended == [STRANGER], "it is stopped then", 2 * Pace().spare)
            assert asyncio.get_running_loop().time() - begun >= Pace().spare, "whoever takes over counts anew"
            assert "spared" not in provisioner.report()
        world.cloud.make(UUIDS[9], "model")
        async with working(world.holder(3)):
            await world.until(lambda: UUIDS[9] in world.cloud.ended, "the rows are believed now", Pace().sweep)
            world.epoch = 3
            world.cloud.make(UUIDS[8], "model")
            await asyncio.sleep(Pace().spare - Pace().sweep)
            assert UUIDS[8] in world.cloud.instances, "the epoch rose under it"

    jumpingloop.run(story())


def test_without_a_provider_nothing_is_stopped_however_long_the_epoch_lasts():
    async def story() -> None:
        world = World(epoch=2)
        world.cloud.make(STRANGER, "model")
        async with working(world.holder()):
            await asyncio.sleep(Pace().spare / 2)
            world.provider = False
            await asyncio.sleep(2 * Pace().spare)
            world.provider = True
            world.wake.set()
            await asyncio.sleep(Pace().spare - 2 * Pace().sweep)
            assert world.cloud.ended == []
            await world.until(lambda: world.cloud.ended == [STRANGER], "the time to be up")

    jumpingloop.run(story())


def test_rows_that_know_every_instance_are_believed_at_once_in_a_new_epoch():
    async def story() -> None:
        world = World(epoch=2)
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            await asyncio.sleep(2 * Pace().sweep)
            world.cloud.make(STRANGER, "model")
            await world.until(lambda: world.cloud.ended == [STRANGER], "the stranger to be stopped", 2 * Pace().sweep)

    jumpingloop.run(story())


def test_more_unknown_ones_than_calls_are_all_stopped_in_one_go():
    async def story() -> None:
        world = World()
        for uuid in UUIDS[:30]:
            world.cloud.make(uuid, "model")
        async with working(world.holder()):
            await world.until(lambda: not world.cloud.instances, "all of them to go", Pace().sweep)

    jumpingloop.run(story())


def test_an_instance_that_vanished_is_lost_and_one_that_is_listed_again_is_not():
    async def story() -> None:
        world = World()
        await world.add(2)
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started", "started")
            await asyncio.sleep(2 * Pace().sweep)
            gone = world.cloud.instances.pop(UUIDS[0])
            await world.until_states("lost", "started")
            (reason,) = world.reasons() - {""}
            assert gone.id in reason and "remove the machine and add another" in reason
            await asyncio.sleep(3 * Pace().sweep)
            assert world.cloud.made == UUIDS[:2], "its uuid never starts again"
            world.cloud.instances[UUIDS[0]] = gone
            await world.until_states("started", "started")
            assert world.reasons() == {""}
        assert provisioner.report()["counters"]["lost"] == 1
        assert world.cloud.made == UUIDS[:2] and world.cloud.ended == []

    jumpingloop.run(story())


def test_what_starts_while_the_list_is_on_its_way_is_not_lost():
    async def story() -> None:
        world = World()
        world.cloud.start_seconds = Pace().sweep + 1
        lists = 0

        async def slow_second_list(what: str) -> None:
            nonlocal lists
            lists += what == "after list"
            if what == "after list" and lists == 2:
                await world.until_states("started")

        await world.add(1)
        provisioner = world.holder(step=slow_second_list)
        async with working(provisioner):
            await world.until(lambda: lists > 3, "two sweeps more")
            assert provisioner.report()["counters"]["lost"] == 0
            assert world.states() == {0: "started"}

    jumpingloop.run(story())


def test_a_lost_machine_is_removed_like_any_other():
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            await asyncio.sleep(2 * Pace().sweep)
            del world.cloud.instances[UUIDS[0]]
            await world.until_states("lost")
            await world.remove(0)
            await world.until_states("stopped")
            assert UUIDS[0] in world.cloud.stopped

    jumpingloop.run(story())
