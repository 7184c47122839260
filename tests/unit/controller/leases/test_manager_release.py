"""How a lease manager frees leases: revoke, give_up and a clean stop."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

import pytest

from controller.leases import Denied, Key, Lost, Token
from dbaccessor import errors
from fakes.lease_managers import DURATION, KEY, TIMING, ManagerUnderTest, now, play


def test_clean_stop_releases_the_lease_immediately():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        waiting = asyncio.create_task(b.manager.wait_until_free(KEY))
        await asyncio.sleep(3)
        began = now()
        await a.stop()
        with pytest.raises(Lost, match="manager is stopping"):
            mine.check()
        await waiting
        assert now() - began < 0.25
        assert (await b.manager.claim(KEY, DURATION)).token == Token(0, 2)

    play(2, story)


def test_stop_frees_unused_leases_immediately_and_used_ones_later():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        other = Key("singular-controller", "n", "n")
        mine, _ = await a.manager.claim(KEY, DURATION), await a.manager.claim(other, DURATION)
        with mine.in_use():
            stopping = asyncio.create_task(a.stop())
            await asyncio.sleep(0.5)
            await b.manager.claim(other, DURATION)
            with pytest.raises(Denied):
                await b.manager.claim(KEY, DURATION)
        await stopping
        await b.manager.claim(KEY, DURATION)

    play(2, story)


def test_give_up_frees_the_lease_soon_after_its_worker_ends():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        with mine.in_use():
            a.manager.give_up(mine)
            await asyncio.sleep(1)
            with pytest.raises(Denied):
                await b.manager.claim(KEY, DURATION)
        began = now()
        await b.manager.wait_until_free(KEY)
        assert now() - began < 0.5

    play(2, story)


def test_revoked_lease_is_immediately_claimable_with_the_next_token():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        for count in range(1, 6):
            one = (a, b)[count % 2]
            mine = await one.manager.claim(KEY, DURATION)
            assert mine.token == Token(0, count)
            await one.manager.revoke(KEY)
            assert one.manager.held(KEY) is None
            with pytest.raises(Lost, match="released"):
                mine.check()
        # Revoking a free lease does nothing.
        await a.manager.revoke(KEY)

    play(2, story)


def test_revoke_waits_while_the_lease_is_in_use():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        with mine.in_use():
            task = asyncio.create_task(a.manager.revoke(KEY))
            await mine.lost()
            await asyncio.sleep(1)
            with pytest.raises(Denied):
                await b.manager.claim(KEY, DURATION)
            assert not task.done()
        await task
        await b.manager.claim(KEY, DURATION)

    play(2, story)


def test_revoked_lease_expires_even_if_its_worker_never_ends():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        with mine.in_use():
            task = asyncio.create_task(a.manager.revoke(KEY))
            began = now()
            await b.manager.wait_until_free(KEY)
            assert DURATION - 0.1 < now() - began < DURATION + 0.5
            await b.manager.claim(KEY, DURATION)
            await task
        assert next(iter(a.store.table.rows.values()))[0].holder == "1"

    play(2, story)


def test_claim_granted_while_the_manager_stops_is_released():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await asyncio.sleep(1)
        a.store.seconds = 0.5
        claiming = asyncio.create_task(a.manager.claim(KEY, DURATION))
        await asyncio.sleep(0.1)
        await a.stop()
        with pytest.raises(errors.NotReady, match="has stopped"):
            await claiming
        assert [row.holder for row in a.store.table.history] == ["0", ""]
        await b.manager.claim(KEY, DURATION)

    play(2, story)


def test_give_up_during_stop_frees_the_lease_once():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.task.cancel()
        # give_up must not fail, either before or after the manager's tasks have ended.
        await asyncio.sleep(0)
        a.manager.give_up(mine)
        a.manager.give_up(mine)
        await a.stop()
        a.manager.give_up(mine)
        assert [row.holder for row in a.store.table.history] == ["0", ""]
        await b.manager.claim(KEY, DURATION)

    play(2, story)


def test_step_aside_keeps_the_leases_of_other_namespaces():
    async def story(a: ManagerUnderTest) -> None:
        a.manager.namespaces.add("other")
        other = Key("other", "m", "m")
        for key in (KEY, other):
            await a.manager.claim(key, DURATION)

        a.manager.step_aside(5)

        assert (a.manager.held(KEY), a.manager.held(other) is None, a.manager.holds_any) == (None, False, False)

    play(1, story)


def test_a_manager_that_defers_learns_later_of_a_free_lease():
    async def story(a: ManagerUnderTest) -> None:
        a.manager.defer_seconds, began = 2, now()

        await a.manager.wait_until_free(KEY)

        assert 2 <= now() - began < 3

    play(1, story)


def test_wait_until_free_waits_while_this_controller_holds_the_lease():
    async def story(a: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        waiting = asyncio.create_task(a.manager.wait_until_free(KEY))
        await asyncio.sleep(2 * DURATION)
        assert not waiting.done()

        await a.manager.revoke(KEY)

        await asyncio.wait_for(waiting, 1)

    play(1, story)


@pytest.mark.parametrize("is_taken", [False, True])
def test_after_step_aside_the_lease_is_free_only_if_no_other_controller_has_taken_it(is_taken: bool):
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        a.manager.step_aside(3)
        waiting = asyncio.create_task(a.manager.wait_until_free(KEY))
        await asyncio.sleep(1)
        assert not waiting.done()

        if is_taken:
            await b.manager.claim(KEY, DURATION)
        await asyncio.sleep(3)

        assert waiting.done() is not is_taken
        waiting.cancel()

    play(2, story)


def test_a_claim_that_commits_after_the_stop_is_given_up():
    async def story(a: ManagerUnderTest) -> None:
        move = a.store.move

        async def move_after_the_stop(*rows, **options):
            await a.stop()
            return await move(*rows, **options)

        a.store.move = move_after_the_stop
        with pytest.raises(errors.NotReady, match="has stopped"):
            await a.manager.claim(KEY, DURATION)

        assert [row.holder for row in a.store.table.history] == ["0", ""]
        assert a.manager.held(KEY) is None

    play(1, story)


def test_revoke_of_a_long_lease_returns_but_frees_it_only_after_its_worker():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, 4 * TIMING.claim_seconds)
        with mine.in_use():
            await a.manager.revoke(KEY)
            assert not a.store.table.rows[KEY][0].free
        await asyncio.sleep(DURATION)

        assert a.store.table.rows[KEY][0].free

    play(1, story)


def test_revoke_without_a_leader_ends_the_lease_and_frees_it_later():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.store.cut = True
        await a.manager.revoke(KEY)
        with pytest.raises(Lost, match="released"):
            mine.check()

        a.store.cut = False
        await asyncio.sleep(DURATION)

        assert a.store.table.rows[KEY][0].free

    play(1, story)


def test_an_unexpected_error_while_freeing_a_lease_ends_the_manager():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.store.move = AsyncMock(side_effect=KeyError("a bug"))

        a.manager.give_up(mine)

        with pytest.raises(ExceptionGroup) as ended:
            await asyncio.wait_for(a.task, DURATION)
        assert ended.group_contains(KeyError)

    play(1, story)
