"""How a lease manager polls the table and wakes the callers that wait for a lease."""

from __future__ import annotations

import asyncio
import random

import pytest

from controller.leases import Denied, Key, Token, observer
from controller.leases.observed_state import ObservedState
from controller.leases.observer import ALL_SECONDS
from dbaccessor import errors
from fakes.lease_managers import DURATION, KEY, TIMING, ManagerUnderTest, now, play


def test_waiters_over_max_waiting_are_refused(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controller.leases.observer.MAX_WAITING", 3)

    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        waiting = [asyncio.create_task(b.manager.wait_until_free(KEY)) for _ in range(3)]
        await asyncio.sleep(1)
        with pytest.raises(errors.Refused, match="3 callers are already waiting"):
            await b.manager.wait_until_free(KEY)
        for task in waiting:
            task.cancel()
        await asyncio.sleep(0)
        assert b.manager.report()["waiting"] == 0

    play(2, story)


def test_free_leases_are_offered_in_batches_and_random_order(monkeypatch):
    monkeypatch.setattr(observer, "TOLD_AT_ONCE", 20)
    random.seed(1)
    told = []

    async def wait(one, key):
        await one.manager.wait_until_free(key)
        told.append((now(), one, key))

    async def story(a, b, c):
        keys = [Key("singular-controller", str(n), str(n)) for n in range(100)]
        await asyncio.gather(*(a.manager.claim(key, DURATION) for key in keys))
        waiting = asyncio.gather(*(wait(one, key) for one in (b, c) for key in keys))
        await asyncio.sleep(1)
        await a.stop()
        began = now()
        await waiting
        assert now() - began < 6 * TIMING.poll_seconds, "even if no row changes any more"
        first_b, first_c = ([key for _, who, key in told if who is one][:20] for one in (b, c))
        assert len(set(first_b) & set(first_c)) < 10
        assert len({moment for moment, who, _ in told if who is b}) == 5

    play(3, story)


def test_awaited_leases_are_not_checked_one_by_one_while_their_holder_renews_them(monkeypatch):
    async def story(a, b):
        keys = [Key("singular-controller", str(n), str(n)) for n in range(50)]
        await asyncio.gather(*(a.manager.claim(key, DURATION) for key in keys))
        waiting = asyncio.gather(*(b.manager.wait_until_free(key) for key in keys))
        await asyncio.sleep(1)
        checked, free_at = [], ObservedState.free_at
        monkeypatch.setattr(ObservedState, "free_at", lambda self, key: checked.append(key) or free_at(self, key))

        await asyncio.sleep(5 * DURATION)
        assert (checked, waiting.done()) == ([], False)

        await a.stop()
        await waiting

    play(2, story)


def test_deleted_row_leaves_the_reports_and_can_be_claimed_again():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        kept = Key("singular-controller", "kept", "kept")
        await a.manager.claim(KEY, DURATION)
        await a.manager.revoke(KEY)
        await b.manager.claim(kept, DURATION)
        await asyncio.sleep(3)
        assert [len(one.manager.report()["leases"]) for one in (a, b)] == [2, 2]
        del a.store.table.rows[KEY]  # As the pruner does: freed, and not the row that changed last.
        await asyncio.sleep(ALL_SECONDS + 3)
        for one in (a, b):
            assert [told["model"] for told in one.manager.report()["leases"]] == ["kept"]
        assert b.manager.held(kept) is not None
        (await a.manager.claim(KEY, DURATION)).check()
        with pytest.raises(Denied):
            await b.manager.claim(KEY, DURATION)

    play(2, story)


def test_full_poll_does_not_delay_a_takeover(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controller.leases.observer.ALL_SECONDS", 0.5)

    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        a.kill()
        began = now()
        await b.manager.wait_until_free(KEY)
        assert now() - began < DURATION + 0.25
        assert (await b.manager.claim(KEY, DURATION)).token == Token(0, 2)

    play(2, story)


def test_ended_manager_raises_not_ready_to_waiters():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        waiting = asyncio.create_task(b.manager.wait_until_free(KEY))
        await asyncio.sleep(1)
        await b.stop()
        for call in (waiting, b.manager.wait_until_free(KEY), b.manager.claim(KEY, DURATION)):
            with pytest.raises(errors.NotReady, match="has stopped"):
                await call

    play(2, story)
