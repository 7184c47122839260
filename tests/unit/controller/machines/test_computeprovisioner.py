"""The provisioner starts, adopts, stops and forgets machines, with a provider in memory."""

from __future__ import annotations

import asyncio

import pytest

import jumpingloop
from controller.machines.computeprovisioner import ANOTHER_PROVIDER, NO_PROVIDER
from controller.machines.lifecycle import State
from controller.machines.schedule import Pace
from controller.providers.interface import NotDone, Refused, TryAgain
from dbaccessor import errors
from fakeprovider import FakeCloud
from fencedsqlite import Fenced
from provisionerworld import STRANGER, UUIDS, World, working


def test_machines_are_started_and_removed_ones_are_stopped():
    async def story() -> None:
        world = World()
        await world.add(3)
        async with working(world.holder()) as task:
            await world.until_states("started", "started", "started")
            assert sorted(world.cloud.instances) == UUIDS[:3]
            instance = world.cloud.instances[UUIDS[1]]
            assert world.store.rows("SELECT instance, address FROM machine WHERE number = 1") == [
                (instance.id, instance.address)
            ]
            assert world.cloud.specs[UUIDS[1]].hostname == "machine-1"

            await world.remove(1)
            await world.until_states("started", "stopped", "started")
            assert world.cloud.ended == [UUIDS[1]]
            assert not task.done()

    jumpingloop.run(story())


def test_calls_run_side_by_side_and_not_more_than_so_many():
    async def story() -> None:
        world = World()
        world.cloud.start_seconds = 1.0
        await world.add(40)
        async with working(world.holder()):
            await world.until_states(*["started"] * 40)
            assert world.cloud.most_under_way == Pace().calls
            assert asyncio.get_running_loop().time() < 40 / Pace().calls + 2

    jumpingloop.run(story())


def test_without_a_provider_machines_wait_and_say_what_for():
    async def story() -> None:
        world = World(provider=False)
        await world.add(2)
        await world.add(1, first=2, manual=True)
        async with working(world.holder()):
            await world.until(lambda: NO_PROVIDER in world.reasons(), "the reason")
            assert world.states() == {0: "pending", 1: "pending", 2: "pending"}
            assert "hactl controller-config local-provider=" in NO_PROVIDER
            world.provider = True
            await world.until_states("started", "started", "pending")
            assert world.reasons() == {"", "manual: waits for its agent"}

    jumpingloop.run(story())


def test_a_machine_of_another_provider_is_neither_lost_nor_stopped_before_that_one_is_set_again():
    async def story() -> None:
        world = World()
        first, second = world.cloud, FakeCloud("http://cloud:2")
        await world.add(2)
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started", "started")
            world.cloud = second
            await asyncio.sleep(3 * Pace().sweep)
            assert world.states() == {0: "started", 1: "started"}
            await world.remove(0)
            await world.until(lambda: ANOTHER_PROVIDER.format(first.name) in world.reasons(), "what it waits for")
            assert first.name in ANOTHER_PROVIDER.format(first.name)
            await asyncio.sleep(3 * Pace().sweep)
            assert world.states() == {0: "stopping", 1: "started"}
            assert (first.ended, second.stopped) == ([], set())
            world.provider = False
            await asyncio.sleep(3 * Pace().sweep)
            assert ANOTHER_PROVIDER.format(first.name) in world.reasons()
            world.provider, world.cloud = True, first
            await world.until_states("stopped", "started")
            assert first.ended == [UUIDS[0]]
        assert provisioner.report()["counters"]["lost"] == 0

    jumpingloop.run(story())


@pytest.mark.parametrize(
    ("trouble", "where"),
    [(TryAgain("no answer"), "http://cloud:1"), (NotDone("connection refused"), "http://cloud:2")],
)
def test_what_another_provider_may_have_started_is_not_started_a_second_time(trouble: TryAgain, where: str):
    async def story() -> None:
        world = World()
        clouds = [world.cloud, FakeCloud("http://cloud:2")]
        clouds[0].start_troubles = {UUIDS[0]: [trouble]}
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("error")
            world.cloud = clouds[1]
            await asyncio.sleep(3 * Pace().sweep)
            assert world.states() == {0: "started" if where == world.cloud.name else "error"}
            world.cloud = next(cloud for cloud in clouds if cloud.name == where)
            await world.until_states("started")
            assert [cloud.name for cloud in clouds if cloud.made] == [where]

    jumpingloop.run(story())


def test_a_row_of_an_earlier_version_is_of_whichever_provider_is_set():
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            world.store.rows("UPDATE machine SET provider = ''")
            world.cloud = FakeCloud("http://cloud:2")
            await world.remove(0)
            await world.until_states("stopped")

    jumpingloop.run(story())


def test_what_may_pass_is_tried_again_later_each_time_and_what_may_not_is_not():
    async def story() -> None:
        world = World()
        world.cloud.start_troubles = {UUIDS[0]: [TryAgain("no room")] * 3, UUIDS[1]: [Refused("a bad name")]}
        await world.add(2)
        async with working(world.holder()):
            await world.until_states("error", "error")
            assert world.store.rows("SELECT reason, retry_seconds FROM machine ORDER BY number") == [
                ("no room", 1),
                ("a bad name", None),
            ]
            await world.until_states("started", "error")
            assert 1 + 2 + 4 <= asyncio.get_running_loop().time() < 1 + 2 + 4 + 1
            await asyncio.sleep(100)
            assert world.states()[1] == "error"
            await world.remove(1)
            await world.until_states("started", "stopped")

    jumpingloop.run(story())


def test_a_new_holder_counts_the_delay_from_when_it_saw_it():
    async def story() -> None:
        world = World()
        world.cloud.start_troubles = {"": [TryAgain("no room")]}
        await world.add(1)
        async with working(world.holder(1)):
            await world.until_states("error")
        await asyncio.sleep(1000)
        begun = asyncio.get_running_loop().time()
        async with working(world.holder(2)):
            await world.until_states("started")
        assert 1 <= asyncio.get_running_loop().time() - begun < 1.2

    jumpingloop.run(story())


def test_a_stop_that_fails_is_repeated_until_it_is_done():
    async def story() -> None:
        world = World()
        world.cloud.stop_troubles = [TryAgain("no answer"), Refused("not today")]
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            await world.remove(0)
            await world.until(lambda: "not today" in world.reasons(), "the second reason")
            await world.until_states("stopped")
            assert world.cloud.instances == {}

    jumpingloop.run(story())


def test_what_failed_for_good_starts_when_an_operator_has_it_tried_again():
    async def story() -> None:
        world = World()
        world.cloud.start_troubles = {UUIDS[0]: [Refused("a bad name")]}
        await world.add(1)
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("error")
            await asyncio.sleep(100)
            await world.retry(0)
            await world.until_states("started")
            assert world.reasons() == {""}
            counters = provisioner.report()["counters"]
            assert (counters["failed-starts"], counters["started"]) == (1, 1)

    jumpingloop.run(story())


def test_what_waits_for_its_next_try_is_tried_at_once_when_an_operator_says_so():
    async def story() -> None:
        world = World()
        world.cloud.start_troubles = {UUIDS[0]: [TryAgain("no room")] * 6}
        await world.add(1)
        async with working(world.holder()):
            await world.until(lambda: world.store.rows("SELECT attempts FROM machine") == [(6,)], "the sixth try")
            await world.until_states("error")
            began = asyncio.get_running_loop().time()
            await world.retry(0)
            await world.until_states("started")
            assert asyncio.get_running_loop().time() - began < Pace().again + 0.2, "not after the thirty seconds"

    jumpingloop.run(story())


def test_what_a_provisioner_did_is_counted_and_so_are_its_machines():
    async def story() -> None:
        world = World()
        # One was started by a holder that never wrote so.
        await world.add(3)
        world.cloud.make(UUIDS[0], "model")
        world.cloud.make(STRANGER, "model")
        world.cloud.stop_troubles = [TryAgain("no answer")]
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started", "started", "started")
            await world.remove(1)
            await world.until_states("started", "stopped", "started")
            await world.until(lambda: provisioner.report()["counters"]["unknown-stopped"] == 1, "the stranger's end")
            await world.until(lambda: provisioner.report()["machines"]["stopped"] == 1, "the counts of rows")
            told = provisioner.report()
        counters = told["counters"]
        assert (counters["started"], counters["adopted"], counters["failed-starts"]) == (2, 1, 0)
        assert (counters["stopped"], counters["lost"]) == (1, 0)
        assert told["machines"] == {**dict.fromkeys(State, 0), "started": 2, "stopped": 1}

    jumpingloop.run(story())


def test_of_many_stopped_machines_the_latest_keep_their_rows():
    async def story() -> None:
        world = World()
        world.pace = Pace(keep=3)
        await world.add(12)
        await world.remove(*range(9))
        async with working(world.holder()):
            await world.until(lambda: len(world.states()) == 6, "the older ones to be forgotten")
            assert list(world.states()) == [6, 7, 8, 9, 10, 11]
        (used,) = world.store.rows("SELECT numbers_used FROM machine_count")
        assert used == (12,)

    jumpingloop.run(story())


def test_a_provider_that_lists_nothing_is_said_and_stops_nobody_from_trying():
    async def story() -> None:
        world = World()
        world.cloud.list_troubles = [TryAgain("no answer")] * 1000
        await world.add(1)
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started")

    jumpingloop.run(story())


@pytest.mark.parametrize("trouble", [errors.NotReady("no leader"), errors.Indefinite("leadership lost")])
def test_a_database_that_is_away_is_waited_for(trouble: errors.DbAccessorError):
    async def story() -> None:
        world = World()
        await world.add(3)
        provisioner = world.holder()
        world.database.troubles = [trouble] * 5
        world.database.troubles_after = [trouble] * 5
        async with working(provisioner) as task:
            await world.until_states("started", "started", "started")
            assert not task.done()
        assert sorted(world.cloud.made) == UUIDS[:3]
        assert provisioner.report()["calls"] == 0

    jumpingloop.run(story())


def test_whoever_is_fenced_off_ends_with_that():
    async def story() -> None:
        world = World()
        await world.add(1)
        world.store.fence = 7
        with pytest.raises(Fenced):
            await world.holder(6).run()
        assert world.cloud.made == []

    jumpingloop.run(story())


def test_whose_time_is_over_asks_the_provider_nothing_more():
    async def story() -> None:
        def over() -> None:
            raise TimeoutError("the lease ran out")

        world = World()
        await world.add(1)
        with pytest.raises(TimeoutError):
            await world.holder(check=over).run()
        assert world.states() == {0: "starting"}
        assert world.cloud.made == []

    jumpingloop.run(story())


def test_a_machine_removed_while_it_starts_is_stopped_afterwards():
    async def story() -> None:
        world = World()
        world.cloud.start_seconds = 5
        await world.add(1)
        async with working(world.holder()):
            await world.until(lambda: world.cloud.under_way == 1, "the call to be under way")
            await world.remove(0)
            await world.until_states("stopped")
            assert world.cloud.instances == {}
            assert world.states() == {0: State.STOPPED}

    jumpingloop.run(story())
