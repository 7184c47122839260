"""What a provisioner does when the provider's list and the rows differ: unknown instances, and lost machines."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

import pytest

from controller.domain.machines.schedule import Pace
from controller.domain.providers.interface import Instance
from fakes import jumping_loop
from fakes.fake_provider import FakeCloud, FakeProvider
from fakes.provisioner_world import STRANGER, UUIDS, World, working


def test_instance_without_a_row_is_kept_and_logged_once(caplog):
    async def story() -> None:
        world = World()
        await world.add(1)
        stranger = world.cloud.make(STRANGER, "model")
        world.cloud.make("22222222-0000-4000-8000-000000000000", "another model")
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started")
            await asyncio.sleep(3 * Pace().idle)
            assert provisioner.report()["spared"] == {STRANGER: stranger.id}
        assert world.cloud.ended == []
        assert caplog.text.count("does not belong to any machine") == 1

    jumping_loop.run(story())


def test_one_sweep_stops_more_late_instances_than_the_call_limit():
    async def story() -> None:
        world = World(pace=Pace(keep=2))
        await world.add(30)
        await world.remove(*range(30))
        for uuid in UUIDS[:30]:
            world.cloud.make(uuid, "model")
        async with working(world.holder()):
            await world.until(lambda: not world.cloud.instances, "all of them to go", Pace().sweep)

    jumping_loop.run(story())


def test_machine_whose_host_is_down_is_unreachable_until_the_host_returns():
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            await asyncio.sleep(3600)
            sound = world.cloud.instances[UUIDS[0]]

            world.cloud.instances[UUIDS[0]] = Instance(sound.uuid, sound.id, is_unreachable=True)

            await world.until(lambda: world.reasons() != {""}, "the reason", Pace().sweep + 1)
            await asyncio.sleep(3600)
            ((state, reason, address),) = world.store.rows("SELECT state, reason, address FROM machine")
            assert (state, address) == ("started", sound.address)
            assert reason.startswith("unreachable") and "remove" not in reason
            world.cloud.instances[UUIDS[0]] = sound
            await world.until(lambda: world.reasons() == {""}, "its return", Pace().sweep + 1)

    jumping_loop.run(story())


@pytest.mark.parametrize("is_listed", [True, False], ids=["in the list", "on request"])
def test_a_later_address_replaces_the_first(monkeypatch, is_listed):
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")

            world.cloud.instances[UUIDS[0]] = Instance(UUIDS[0], "i-1", "10.9.9.9" if is_listed else "")
            monkeypatch.setattr(FakeProvider, "address", AsyncMock(return_value="10.9.9.9"))

            await asyncio.sleep(Pace().sweep + 1)
            assert list(world.store.rows("SELECT address FROM machine")) == [("10.9.9.9",)]

    jumping_loop.run(story())


def test_provider_that_reports_no_address_does_not_delay_starts(monkeypatch):
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            world.cloud.instances[UUIDS[0]] = Instance(UUIDS[0], "i-1")
            monkeypatch.setattr(FakeProvider, "address", lambda *_: asyncio.Event().wait())
            await asyncio.sleep(Pace().sweep + 1)

            await world.add(1, first=1)

            await world.until(lambda: world.states()[1] == "started", "the start", 5)
            assert list(world.store.rows("SELECT address FROM machine WHERE number = 0")) == [("10.0.0.1",)]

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
