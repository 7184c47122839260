"""What a provisioner does when the provider's list and the rows differ: unknown instances, and lost machines."""

from __future__ import annotations

import asyncio

from controller.domain.machines.schedule import Pace
from fakes import jumping_loop
from fakes.fake_provider import FakeCloud
from fakes.provisioner_world import STRANGER, UUIDS, World, working


def test_sweep_stops_unknown_instances_of_its_own_model_only():
    async def story() -> None:
        world = World()
        await world.add(1)
        world.cloud.make(STRANGER, "model")
        world.cloud.make("22222222-0000-4000-8000-000000000000", "another model")
        async with working(world.holder()) as task:
            await world.until_states("started")
            await world.until(lambda: world.cloud.ended == [STRANGER], "the unknown instance to stop")
            world.cloud.make(UUIDS[9], "model")
            await world.until(lambda: UUIDS[9] in world.cloud.ended, "one that came later, too", Pace().sweep + 1)
            assert len(world.cloud.instances) == 2
            assert not task.done()

    jumping_loop.run(story())


def test_new_epoch_spares_unknown_instances_for_ten_minutes():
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
            assert asyncio.get_running_loop().time() - begun >= Pace().spare, "a new holder restarts the wait"
            assert "spared" not in provisioner.report()
        world.cloud.make(UUIDS[9], "model")
        async with working(world.holder(3)):
            await world.until(lambda: UUIDS[9] in world.cloud.ended, "sparing has ended", Pace().sweep)
            world.epoch = 3
            world.cloud.make(UUIDS[8], "model")
            await asyncio.sleep(Pace().spare - Pace().sweep)
            assert UUIDS[8] in world.cloud.instances, "a new epoch spares unknown instances again"

    jumping_loop.run(story())


def test_time_without_a_provider_does_not_count_towards_sparing():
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

    jumping_loop.run(story())


def test_sparing_ends_at_once_if_all_instances_have_rows():
    async def story() -> None:
        world = World(epoch=2)
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            await asyncio.sleep(2 * Pace().sweep)
            world.cloud.make(STRANGER, "model")
            await world.until(lambda: world.cloud.ended == [STRANGER], "the unknown instance to stop", 2 * Pace().sweep)

    jumping_loop.run(story())


def test_one_sweep_stops_more_unknown_instances_than_the_call_limit():
    async def story() -> None:
        world = World()
        for uuid in UUIDS[:30]:
            world.cloud.make(uuid, "model")
        async with working(world.holder()):
            await world.until(lambda: not world.cloud.instances, "all of them to go", Pace().sweep)

    jumping_loop.run(story())


def test_vanished_instance_is_lost_until_it_is_listed_again():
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

    jumping_loop.run(story())


def test_machine_started_during_a_list_is_not_lost():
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

    jumping_loop.run(story())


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

    jumping_loop.run(story())


def test_sweep_stops_an_instance_that_was_created_after_its_machine_had_stopped():
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            await world.remove(0)
            await world.until_states("stopped")
            await asyncio.sleep(3600)

            world.cloud.make(UUIDS[0], "model")

            await world.until(lambda: not world.cloud.instances, "the sweep", Pace().idle + 1)
            assert world.states() == {0: "stopped"}

    jumping_loop.run(story())


def test_machines_of_a_former_lxd_are_not_lost_and_their_removal_names_it():
    async def story() -> None:
        world = World(cloud=FakeCloud("lxd+https://old:8443/machines"))
        await world.add(2)
        async with working(world.holder()):
            await world.until_states("started", "started")

            world.cloud = FakeCloud("lxd+https://new:8443/machines")
            await world.remove(0)
            await asyncio.sleep(4 * Pace().sweep)

            assert world.states() == {0: "stopping", 1: "started"}
            assert "lxd-url=https://old:8443 lxd-project=machines" in max(world.reasons())

    jumping_loop.run(story())


def test_restored_model_without_machines_names_its_instance_promptly_and_spares_it(caplog):
    async def story() -> None:
        world = World(epoch=2, is_unused=True)
        world.cloud.make(STRANGER, "model")
        provisioner = world.holder()
        async with working(provisioner):
            await world.until(lambda: "spared" in provisioner.report(), "the report", Pace().sweep + 1)
            assert "is deleted only in" in caplog.text
            await asyncio.sleep(Pace().spare - 1)
            assert world.cloud.ended == []
            await world.until(lambda: world.cloud.ended == [STRANGER], "the deletion", 2 * Pace().sweep)

    jumping_loop.run(story())
