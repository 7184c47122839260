"""Claims, renewals, take-overs and stops of managers that share one table, on a loop whose time jumps."""

from __future__ import annotations

import asyncio

import pytest

from controller.leases import Denied, InvalidLease, Key, Lost, Token
from controller.leases.store import Heartbeat, Row
from dbaccessor import errors
from dbaccessor.state.identity import Epoch
from leasemanagers import DURATION, KEY, TIMING, One, now, play

LOST = errors.Indefinite("leadership lost", code=10506)
BUSY = errors.NotReady("busy", code=5)


def test_one_of_two_is_granted_and_the_other_is_told_who_holds_it():
    async def story(a: One, b: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        with pytest.raises(Denied) as denied:
            await b.manager.claim(KEY, DURATION)
        assert denied.value.holder == "0" and "controller 0" in str(denied.value)
        assert (mine.holder, mine.token) == ("0", Token(0, 1))
        assert a.manager.held(KEY) is mine and b.manager.held(KEY) is None

    play(2, story)


def test_what_is_held_stays_held_without_a_word_from_its_holder():
    async def story(a: One, b: One) -> None:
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


def test_a_claim_of_what_is_held_returns_that_holding():
    async def story(a: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        asked = a.store.asked
        assert await a.manager.claim(KEY, 4 * DURATION) is mine
        assert (a.store.asked, mine.seconds_left < DURATION) == (asked, True)

    play(1, story)


def test_one_heartbeat_renews_all_leases_and_its_pace_is_that_of_the_shortest():
    async def story(a: One) -> None:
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


def test_a_lease_of_another_duration_is_lost_alone():
    async def story(a: One) -> None:
        long = Key("singular-controller", "long", "long")
        short, kept = await a.manager.claim(KEY, DURATION), await a.manager.claim(long, 4 * DURATION)
        a.store.cut = True
        await short.lost()
        a.store.cut = False
        await asyncio.sleep(2 * DURATION)
        kept.check()
        # Its heartbeat goes on, and would keep the other one from everybody for ever.
        assert a.store.table.rows[KEY][0].free

    play(1, story)


def test_a_heartbeat_whose_answer_is_read_after_a_pause_extends_nothing():
    async def story(a: One) -> None:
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


def test_after_a_kill_somebody_else_holds_within_the_duration_and_a_second():
    async def story(a: One, b: One, c: One) -> None:
        async def wait(one: One) -> str:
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


def test_a_clean_stop_gives_the_lease_up_at_once():
    async def story(a: One, b: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        waiting = asyncio.create_task(b.manager.wait_until_free(KEY))
        await asyncio.sleep(3)
        began = now()
        await a.stop()
        with pytest.raises(Lost, match="manager ends"):
            mine.check()
        await waiting
        assert now() - began < 0.25
        assert (await b.manager.claim(KEY, DURATION)).token == Token(0, 2)

    play(2, story)


def test_a_stop_frees_a_lease_with_a_running_worker_when_the_worker_ends_and_the_others_at_once():
    async def story(a: One, b: One) -> None:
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


def test_a_lease_that_is_given_up_under_a_running_worker_is_free_soon_after_the_worker_ends():
    async def story(a: One, b: One) -> None:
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


def test_a_revoked_lease_can_be_had_at_once_and_its_token_goes_on():
    async def story(a: One, b: One) -> None:
        for count in range(1, 6):
            one = (a, b)[count % 2]
            mine = await one.manager.claim(KEY, DURATION)
            assert mine.token == Token(0, count)
            await one.manager.revoke(KEY)
            assert one.manager.held(KEY) is None
            with pytest.raises(Lost, match="given up"):
                mine.check()
        # Nobody has it: nothing to do.
        await a.manager.revoke(KEY)

    play(2, story)


def test_a_lease_is_not_free_while_somebody_works_under_it():
    async def story(a: One, b: One) -> None:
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


def test_who_does_not_end_does_not_keep_the_lease_from_running_out():
    async def story(a: One, b: One) -> None:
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


def test_the_next_holding_here_waits_for_the_work_of_the_one_before():
    async def story(a: One) -> None:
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


def test_what_is_over_is_forgotten_once_nobody_works_under_it():
    async def story(a: One) -> None:
        keys = [Key("singular-controller", str(n), str(n)) for n in range(20)]
        first, *_ = await asyncio.gather(*(a.manager.claim(key, DURATION) for key in keys))
        keeper = a.manager._keeper
        with first.in_use():
            a.store.cut = True
            await asyncio.sleep(2 * DURATION)
            assert not any(a.manager.held(key) for key in keys)
            assert list(keeper._former) == [keys[0]]
        await asyncio.sleep(1)
        assert keeper._former == {}

    play(1, story)


def test_a_holder_whose_renewals_hang_stops_before_anybody_can_take_over():
    async def story(a: One, b: One) -> None:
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
    async def story(a: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.suspended += DURATION
        # No timer has run yet: it is the clock that is asked.
        with pytest.raises(Lost):
            mine.check()
        await mine.lost()

    play(1, story)


def test_a_renewal_in_doubt_is_settled_by_the_row_itself():
    async def story(a: One, b: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        sent = mine.deadline
        a.store.troubles = iter([("after", LOST), ("before", LOST), ("before", BUSY), None])
        await asyncio.sleep(1.5)
        assert mine.deadline > sent
        await asyncio.sleep(20)
        mine.check()
        counters = a.manager.report()["counters"]
        assert counters["failed-renewals"] == 3 and "lost" not in counters

    play(2, story)


def test_only_the_attempt_that_committed_moves_the_deadline():
    async def story(a: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        begun = mine.deadline
        # Each of these is carried out, and nobody hears of it; the ones after it find another state than they saw.
        a.store.troubles = iter([("after", LOST)] + [("before", LOST)] * 1000)
        await mine.lost()
        assert mine.deadline == begun

    play(1, story)


@pytest.mark.parametrize("when", ["before", "after"])
def test_a_claim_in_doubt_is_looked_into_and_then_granted(when: str):
    async def story(a: One, b: One) -> None:
        a.store.troubles = iter([(when, LOST)])
        mine = await a.manager.claim(KEY, DURATION)
        mine.check()
        with pytest.raises(Denied):
            await b.manager.claim(KEY, DURATION)
        await asyncio.sleep(3 * DURATION)
        mine.check()

    play(2, story)


def test_a_claim_whose_answers_never_come_is_granted_by_what_is_seen_of_it():
    async def story(a: One, b: One) -> None:
        a.store.troubles = iter([("after", LOST)] * 1000)
        mine = await a.manager.claim(KEY, DURATION)
        assert (mine.token, len(a.store.table.history)) == (Token(0, 1), 1)
        # Nor does it renew what it cannot hear of: others see it unchanged and have it in time.
        await mine.lost()
        await b.manager.wait_until_free(KEY)
        assert now() < 2 * DURATION

    play(2, story)


def test_a_claim_in_doubt_that_the_answer_to_the_next_one_shows_is_granted():
    async def story(a: One) -> None:
        move, late = a.store.move, list[tuple[Row | None, Row]]()

        async def slow(seen: Row | None, new: Row, *, deadline_seconds: float) -> Row | None:
            """Every other request is done only after its caller has given it up and sent another."""
            if not late:
                late.append((seen, new))
                await asyncio.sleep(deadline_seconds)
                raise errors.Indefinite("no answer came", code=0)
            a.store.table.move(*late.pop())
            return await move(seen, new, deadline_seconds=deadline_seconds)

        a.store.move = slow  # type: ignore[method-assign]
        mine = await a.manager.claim(KEY, DURATION)
        mine.check()
        assert (mine.token, len(a.store.table.history)) == (Token(0, 1), 1)

    play(1, story)


def test_a_claim_that_is_seen_too_late_to_hold_is_made_again():
    async def story(a: One) -> None:
        a.store.troubles = iter([("after", LOST), None])
        task = asyncio.create_task(a.manager.claim(KEY, DURATION))
        await asyncio.sleep(0.002)
        a.suspended += DURATION  # Between the claim and the look.
        mine = await task
        mine.check()
        assert mine.token == Token(0, 2)

    play(1, story)


def test_a_claim_that_stays_in_doubt_says_so_and_is_given_up_at_a_stop():
    async def story(a: One, b: One) -> None:
        await asyncio.sleep(1)
        a.store.deaf = True
        with pytest.raises(errors.Indefinite):
            await a.manager.claim(KEY, DURATION)
        assert a.manager.held(KEY) is None
        a.store.deaf = False
        await a.stop()
        began = now()
        await b.manager.claim(KEY, DURATION)
        assert now() - began < 0.1

    play(2, story)


@pytest.mark.parametrize("kind", [errors.NotReady, errors.Overloaded, errors.Refused])
def test_no_later_error_ends_the_doubt_about_a_claim(kind: type[errors.DbAccessorError]):
    async def story(a: One) -> None:
        a.store.troubles = iter([("before", LOST)] + [("before", kind("not now"))] * 1000)
        with pytest.raises(errors.Indefinite, match="not now"):
            await a.manager.claim(KEY, DURATION)

    play(1, story)


def test_only_a_claim_in_doubt_waits_for_a_full_queue():
    async def story(a: One) -> None:
        full = ("before", errors.Overloaded("the queue is full"))
        a.store.troubles = iter([full, ("before", LOST), full, full])
        with pytest.raises(errors.Overloaded):
            await a.manager.claim(KEY, DURATION)
        (await a.manager.claim(KEY, DURATION)).check()

    play(1, story)


def test_a_lease_that_is_given_up_is_freed_when_the_queue_has_room_again():
    async def story(a: One) -> None:
        await a.manager.claim(KEY, DURATION)
        a.store.troubles = iter([("before", errors.Overloaded("the queue is full"))] * 3)
        await a.manager.revoke(KEY)
        assert a.store.table.history[-1].holder == ""

    play(1, story)


def test_without_a_database_a_claim_says_why_at_its_deadline():
    async def story(a: One) -> None:
        a.store.cut = True
        with pytest.raises(errors.NotReady, match="no leader could be reached"):
            await a.manager.claim(KEY, DURATION)
        assert now() < TIMING.claim_seconds + 2

    play(1, story)


def test_who_returns_as_another_process_waits_for_its_own_lease_to_run_out():
    async def story(a: One) -> None:
        await a.manager.claim(KEY, DURATION)
        a.kill()
        with One(a.store.table, "0") as again:
            with pytest.raises(Denied):
                await again.manager.claim(KEY, DURATION)
            await again.manager.wait_until_free(KEY)
            assert (await again.manager.claim(KEY, DURATION)).token == Token(0, 2)
            again.kill()

    play(1, story)


def test_what_was_seen_in_one_epoch_says_nothing_in_the_next():
    async def story(a: One, b: One) -> None:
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


def test_an_emptied_table_ends_what_was_held():
    async def story(a: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.store.table.rows.clear()
        await mine.lost()
        assert now() < 2.5
        await a.manager.claim(KEY, DURATION)

    play(1, story)


@pytest.mark.parametrize(
    ("key", "seconds", "words"),
    [
        (Key("singular-controler", "m", "m"), DURATION, "no namespace 'singular-controler'.*: singular-controller"),
        (Key("singular-controller", "m", "n"), DURATION, "has the name of its model"),
        (Key("singular-controller", "", ""), DURATION, "is not valid as a lease.s model"),
        (Key("singular-controller", "a/b", "a/b"), DURATION, "is not valid as a lease.s model"),
        (KEY, 0.5, "lasts 1.45 to 3600 s"),
        (KEY, float("nan"), "lasts 1.45 to 3600 s"),
    ],
)
def test_a_wrong_claim_is_refused_with_the_reason(key: Key, seconds: float, words: str):
    async def story(a: One) -> None:
        with pytest.raises(InvalidLease, match=words):
            await a.manager.claim(key, seconds)
        assert a.store.asked == 0

    play(1, story)


def test_hundreds_of_leases_need_no_task_each():
    async def story(a: One, b: One) -> None:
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


def test_the_report_tells_who_holds_what_since_when():
    async def story(a: One, b: One) -> None:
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


def test_a_claim_that_is_granted_while_the_manager_ends_is_given_up():
    async def story(a: One, b: One) -> None:
        await asyncio.sleep(1)
        a.store.seconds = 0.5
        claiming = asyncio.create_task(a.manager.claim(KEY, DURATION))
        await asyncio.sleep(0.1)
        await a.stop()
        with pytest.raises(errors.NotReady, match="has ended"):
            await claiming
        assert [row.holder for row in a.store.table.history] == ["0", ""]
        await b.manager.claim(KEY, DURATION)

    play(2, story)


def test_what_is_given_up_while_the_manager_ends_is_freed_by_its_end():
    async def story(a: One, b: One) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        a.task.cancel()
        # Before its parts have ended, and after it: neither may fail, whoever is told first.
        await asyncio.sleep(0)
        a.manager.give_up(mine)
        a.manager.give_up(mine)
        await a.stop()
        a.manager.give_up(mine)
        assert [row.holder for row in a.store.table.history] == ["0", ""]
        await b.manager.claim(KEY, DURATION)

    play(2, story)
