"""The provisioner starts, adopts, stops and forgets machines, using an in-memory provider."""

from __future__ import annotations

import asyncio

import pytest

from controller.domain.machines.compute_provisioner import ANOTHER_PROVIDER, NO_PROVIDER
from controller.domain.machines.lifecycle import State
from controller.domain.machines.schedule import Pace
from controller.domain.providers.interface import NotDone, Refused, TryAgain
from dbaccessor import errors
from fakes import jumping_loop
from fakes.fake_provider import FakeCloud
from fakes.fenced_sqlite import Fenced
from fakes.provisioner_world import UUIDS, World, working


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

    jumping_loop.run(story())


def test_provider_calls_run_concurrently_up_to_the_limit():
    async def story() -> None:
        world = World()
        world.cloud.start_seconds = 1.0
        await world.add(40)
        async with working(world.holder()):
            await world.until_states(*["started"] * 40)
            assert world.cloud.most_under_way == Pace().calls
            assert asyncio.get_running_loop().time() < 40 / Pace().calls + 2

    jumping_loop.run(story())


def test_machines_without_a_provider_stay_pending_with_a_reason():
    async def story() -> None:
        world = World(provider=False)
        await world.add(2)
        await world.add(1, first=2, manual=True)
        async with working(world.holder()):
            await world.until(lambda: NO_PROVIDER in world.reasons(), "the reason")
            assert world.states() == {0: "pending", 1: "pending", 2: "pending"}
            assert "hactl controller-config local-provider=" in NO_PROVIDER
            assert "juju status shows why" in NO_PROVIDER
            world.provider = True
            await world.until_states("started", "started", "pending")
            assert world.reasons() == {"", "manual: waiting for its agent"}

    jumping_loop.run(story())


def test_machine_of_another_provider_waits_for_that_provider():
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

    jumping_loop.run(story())


@pytest.mark.parametrize(
    ("trouble", "where"),
    [(TryAgain("no answer"), "http://cloud:1"), (NotDone("connection refused"), "http://cloud:2")],
)
def test_uncertain_start_is_not_repeated_at_another_provider(trouble: TryAgain, where: str):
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

    jumping_loop.run(story())


def test_row_without_a_provider_uses_the_current_one():
    async def story() -> None:
        world = World()
        await world.add(1)
        async with working(world.holder()):
            await world.until_states("started")
            world.store.rows("UPDATE machine SET provider = ''")
            world.cloud = FakeCloud("http://cloud:2")
            await world.remove(0)
            await world.until_states("stopped")

    jumping_loop.run(story())


def test_try_again_is_retried_with_backoff_and_refused_is_not():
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

    jumping_loop.run(story())


def test_new_holder_counts_the_retry_delay_from_when_it_first_saw_the_failure():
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

    jumping_loop.run(story())


def test_failed_stop_is_retried_until_it_succeeds():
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

    jumping_loop.run(story())


def test_refused_start_succeeds_after_an_operator_retry():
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

    jumping_loop.run(story())


def test_operator_retry_skips_the_backoff():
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
            assert asyncio.get_running_loop().time() - began < Pace().again + 0.2, "the backoff is skipped"

    jumping_loop.run(story())


def test_report_counts_calls_and_machines():
    async def story() -> None:
        world = World()
        # One was started by a holder that never wrote so.
        await world.add(3)
        world.cloud.make(UUIDS[0], "model")
        world.cloud.stop_troubles = [TryAgain("no answer")]
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started", "started", "started")
            await world.remove(1)
            await world.until_states("started", "stopped", "started")
            world.cloud.make(UUIDS[1], "model")
            await world.until(lambda: provisioner.report()["counters"]["unknown-stopped"] == 1, "the late instance")
            await world.until(lambda: provisioner.report()["machines"]["stopped"] == 1, "the counts of rows")
            told = provisioner.report()
        counters = told["counters"]
        assert (counters["started"], counters["adopted"], counters["failed-starts"]) == (2, 1, 0)
        assert (counters["stopped"], counters["lost"]) == (1, 0)
        assert told["machines"] == {**dict.fromkeys(State, 0), "started": 2, "stopped": 1}

    jumping_loop.run(story())


def test_only_the_latest_stopped_machines_keep_their_rows():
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

    jumping_loop.run(story())


def test_failing_list_does_not_block_starts():
    async def story() -> None:
        world = World()
        world.cloud.list_troubles = [TryAgain("no answer")] * 1000
        await world.add(1)
        provisioner = world.holder()
        async with working(provisioner):
            await world.until_states("started")

    jumping_loop.run(story())


@pytest.mark.parametrize("trouble", [errors.NotReady("no leader"), errors.Indefinite("leadership lost")])
def test_provisioner_waits_out_a_database_outage(trouble: errors.DbAccessorError):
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

    jumping_loop.run(story())


def test_fenced_provisioner_ends_without_starting_machines():
    async def story() -> None:
        world = World()
        await world.add(1)
        world.store.fence = 7
        with pytest.raises(Fenced):
            await world.holder(6).run()
        assert world.cloud.made == []

    jumping_loop.run(story())


def test_expired_lease_prevents_provider_calls():
    async def story() -> None:
        def over() -> None:
            raise TimeoutError("the lease ran out")

        world = World()
        await world.add(1)
        with pytest.raises(TimeoutError):
            await world.holder(check=over).run()
        assert world.states() == {0: "starting"}
        assert world.cloud.made == []

    jumping_loop.run(story())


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

    jumping_loop.run(story())
