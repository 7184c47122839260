"""Claims, renewals and takeovers by managers that share one table, in simulated time."""

from __future__ import annotations

import asyncio

import pytest

from controller.leases import Denied, InvalidLease, Key, Lost, Token
from controller.leases.store import Heartbeat
from dbaccessor.state.identity import Epoch
from fakes.lease_managers import DURATION, KEY, ManagerUnderTest, now, play


def test_second_claim_is_denied_and_names_the_holder():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        with pytest.raises(Denied) as denied:
            await b.manager.claim(KEY, DURATION)
        assert denied.value.holder == "0" and "controller 0" in str(denied.value)
        assert (mine.holder, mine.token) == ("0", Token(0, 1))
        assert a.manager.held(KEY) is mine and b.manager.held(KEY) is None

    play(2, story)


def test_held_lease_is_renewed_automatically():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        await asyncio.sleep(20 * DURATION)
        mine.check()
        with pytest.raises(Denied):
            await b.manager.claim(KEY, DURATION)
        counters = a.manager.report()["counters"]
        # Five for each duration.
        assert counters.pop("renewals") in range(98, 103)
        assert counters == {"claims": 1, "late-renewals": 0}

    play(2, story)


def test_claim_of_a_held_lease_returns_the_same_responsibility():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        asked = a.store.asked
        assert await a.manager.claim(KEY, 4 * DURATION) is mine
        assert (a.store.asked, mine.seconds_left < DURATION) == (asked, True)

    play(1, story)


def test_one_heartbeat_renews_all_leases_at_the_shortest_interval():
    async def story(a: ManagerUnderTest) -> None:
        keys = [Key("singular-controller", str(n), str(n)) for n in range(50)]
        for n, key in enumerate(keys):
            await a.manager.claim(key, DURATION if n else 10 * DURATION)
        asked = a.store.asked
        await asyncio.sleep(10 * DURATION)
        assert a.store.asked - asked in range(48, 53)
        assert all(a.manager.held(key) for key in keys)
        for key in keys[1:]:
            await a.manager.revoke(key)
        await asyncio.sleep(2 * DURATION)
        asked = a.store.asked
        await asyncio.sleep(20 * DURATION)
        assert a.store.asked - asked in range(9, 12)

    play(1, story)


def test_short_lease_is_lost_while_the_long_one_stays():
    async def story(a: ManagerUnderTest) -> None:
        long = Key("singular-controller", "long", "long")
        short, kept = await a.manager.claim(KEY, DURATION), await a.manager.claim(long, 4 * DURATION)
        a.store.cut = True
        await short.lost()
        a.store.cut = False
        await asyncio.sleep(2 * DURATION)
        kept.check()
        # Its heartbeat goes on, and would renew the short lease for ever if it were not freed.
        assert a.store.table.rows[KEY][0].free

    play(1, story)


def test_heartbeat_answer_read_after_a_pause_does_not_renew():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        beat = a.store.beat

        async def paused(seen: int, new: Heartbeat, *, deadline_seconds: float) -> int:
            said = await beat(seen, new, deadline_seconds=deadline_seconds)
            a.suspended += 1  # It stands still with the answer unread, until its lease is over.
            return said

        a.store.cut = True
        await asyncio.sleep(3.5)
        a.store.cut, a.store.beat = False, paused  # type: ignore[method-assign]
        async with asyncio.timeout(2):
            await mine.lost()

    play(1, story)


def test_takeover_after_a_kill_takes_about_one_duration():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest, c: ManagerUnderTest) -> None:
        async def wait(one: ManagerUnderTest) -> str:
            while True:
                await one.manager.wait_until_free(KEY)
                try:
                    return (await one.manager.claim(KEY, DURATION)).holder
                except Denied:
                    pass

        await a.manager.claim(KEY, DURATION)
        await asyncio.sleep(7.77)
        waiting = [asyncio.create_task(wait(one)) for one in (b, c)]
        await asyncio.sleep(5)
        a.kill()
        killed = now()
        done, pending = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        assert DURATION - 1.3 < now() - killed < DURATION + 0.5
        assert len(done) == len(pending) == 1
        assert {row.token for row, _ in a.store.table.rows.values()} == {Token(0, 2)}
        pending.pop().cancel()

    play(3, story)


def test_new_claim_waits_for_the_work_of_the_lost_lease():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        with mine.in_use():
            a.store.cut = True
            await mine.lost()
            a.store.cut = False
            again = asyncio.create_task(a.manager.claim(KEY, DURATION))
            await asyncio.sleep(5)
            assert not again.done()
        assert (await again).token == Token(0, 2)

    play(1, story)


def test_lost_lease_is_forgotten_once_it_is_not_in_use():
    async def story(a: ManagerUnderTest) -> None:
        keys = [Key("singular-controller", str(n), str(n)) for n in range(20)]
        first, *_ = await asyncio.gather(*(a.manager.claim(key, DURATION) for key in keys))
        renewer = a.manager._renewer
        with first.in_use():
            a.store.cut = True
            await asyncio.sleep(2 * DURATION)
            assert not any(a.manager.held(key) for key in keys)
            assert list(renewer._former) == [keys[0]]
        await asyncio.sleep(1)
        assert renewer._former == {}

    play(1, story)


def test_holder_with_hanging_renewals_stops_before_a_takeover():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        await asyncio.sleep(9.5)
        a.store.cut = True
        stopped = asyncio.create_task(mine.lost())
        await b.manager.wait_until_free(KEY)
        assert stopped.done() and a.manager.held(KEY) is None
        with pytest.raises(Lost, match="not renewed in time"):
            mine.check()
        assert (await b.manager.claim(KEY, DURATION)).token == Token(0, 2)

    play(2, story)


def test_time_during_a_suspend_counts_for_the_holder():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.suspended += DURATION
        # No timer has run yet: it is the clock that is asked.
        with pytest.raises(Lost):
            mine.check()
        await mine.lost()

    play(1, story)


def test_restarted_controller_waits_for_its_old_lease_to_expire():
    async def story(a: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        a.kill()
        with ManagerUnderTest(a.store.table, "0") as again:
            with pytest.raises(Denied):
                await again.manager.claim(KEY, DURATION)
            await again.manager.wait_until_free(KEY)
            assert (await again.manager.claim(KEY, DURATION)).token == Token(0, 2)
            again.kill()

    play(1, story)


def test_new_epoch_restarts_the_wait_for_expiry():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        await asyncio.sleep(1.5)
        before = dict(a.store.table.heartbeats)
        waiting = asyncio.create_task(b.manager.wait_until_free(KEY))
        await asyncio.sleep(0.9)
        a.kill()
        await asyncio.sleep(DURATION - 1.5)
        # The survivor never had the latest heartbeat. One comes back that was followed by another in truth.
        a.store.table.heartbeats = before
        b.epoch = Epoch(1, "tag")
        began = now()
        await waiting
        assert now() - began > DURATION - 0.25
        assert (await b.manager.claim(KEY, DURATION)).token == Token(1, 2)

    play(2, story)


def test_a_token_of_a_later_epoch_is_higher_than_all_before_it():
    assert Token(0, 10**9) < Token(1, 1) < Token(1, 2)


def test_emptied_table_ends_held_leases():
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.store.table.rows.clear()
        await mine.lost()
        assert now() < 2.5
        await a.manager.claim(KEY, DURATION)

    play(1, story)


@pytest.mark.parametrize(
    ("key", "seconds", "words"),
    [
        (
            Key("singular-controler", "m", "m"),
            DURATION,
            "unknown lease namespace 'singular-controler'.*: singular-controller",
        ),
        (Key("singular-controller", "m", "n"), DURATION, "must be named after its model"),
        (Key("singular-controller", "", ""), DURATION, "is not a valid model for a lease"),
        (Key("singular-controller", "a/b", "a/b"), DURATION, "is not a valid model for a lease"),
        (KEY, 0.5, "must be 1.45 to 3600 s"),
        (KEY, float("nan"), "must be 1.45 to 3600 s"),
    ],
)
def test_invalid_claim_is_refused_with_the_reason(key: Key, seconds: float, words: str):
    async def story(a: ManagerUnderTest) -> None:
        with pytest.raises(InvalidLease, match=words):
            await a.manager.claim(key, seconds)
        assert a.store.asked == 0

    play(1, story)


def test_hundreds_of_leases_need_no_task_each():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        keys = [Key("singular-controller", str(n), str(n)) for n in range(300)]
        await asyncio.gather(*(a.manager.claim(key, DURATION) for key in keys))
        assert len(asyncio.all_tasks()) < 20
        await asyncio.sleep(1.5 * DURATION)
        assert all(a.manager.held(key) for key in keys)
        began = now()
        await a.stop()
        await asyncio.gather(*(b.manager.wait_until_free(key) for key in keys))
        assert now() - began < 0.5

    play(2, story)


def test_report_shows_holder_token_and_since():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        with pytest.raises(Denied):
            await b.manager.claim(KEY, DURATION)
        told = b.manager.report()["leases"]
        assert told == [
            {
                "namespace": "singular-controller",
                "model": "m",
                "name": "m",
                "holder": "0",
                "token": "0.1",
                "since": 1700000000,
                "duration-seconds": 5.0,
                "late-renewals": 0,
            }
        ]
        assert a.manager.report()["leases"][0]["held-here-seconds"] > 3

    play(2, story)
