"""Claims and renewals of a lease manager when the database raises Indefinite, NotReady or Overloaded."""

from __future__ import annotations

import asyncio

import pytest

from controller.leases import Denied, Token
from controller.leases.store import Row
from dbaccessor import errors
from fakes.lease_managers import DURATION, KEY, TIMING, ManagerUnderTest, now, play

LOST = errors.Indefinite("leadership lost", code=errors.LEADERSHIP_LOST)
BUSY = errors.NotReady("busy", code=5)


def test_indefinite_renewal_is_resolved_from_the_row():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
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
    async def story(a: ManagerUnderTest) -> None:
        mine = await a.manager.claim(KEY, DURATION)
        begun = mine.deadline
        # The first heartbeat commits, but its answer is lost. The later ones do not arrive.
        a.store.troubles = iter([("after", LOST)] + [("before", LOST)] * 1000)
        await mine.lost()
        assert mine.deadline == begun

    play(1, story)


@pytest.mark.parametrize("when", ["before", "after"])
def test_indefinite_claim_is_resolved_and_granted(when: str):
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        a.store.troubles = iter([(when, LOST)])
        mine = await a.manager.claim(KEY, DURATION)
        mine.check()
        with pytest.raises(Denied):
            await b.manager.claim(KEY, DURATION)
        await asyncio.sleep(3 * DURATION)
        mine.check()

    play(2, story)


def test_claim_with_lost_answers_is_granted_from_the_polled_row():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
        a.store.troubles = iter([("after", LOST)] * 1000)
        mine = await a.manager.claim(KEY, DURATION)
        assert (mine.token, len(a.store.table.history)) == (Token(0, 1), 1)
        # Nor does it renew what it cannot hear of: others see it unchanged and have it in time.
        await mine.lost()
        await b.manager.wait_until_free(KEY)
        assert now() < 2 * DURATION

    play(2, story)


def test_indefinite_claim_is_granted_by_the_answer_to_its_retry():
    async def story(a: ManagerUnderTest) -> None:
        move, late = a.store.move, list[tuple[Row | None, Row]]()

        async def slow(seen: Row | None, new: Row, *, deadline_seconds: float) -> Row | None:
            """Execute every other request only after its caller has timed out and sent another."""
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


def test_claim_confirmed_after_its_deadline_is_repeated():
    async def story(a: ManagerUnderTest) -> None:
        a.store.troubles = iter([("after", LOST), None])
        task = asyncio.create_task(a.manager.claim(KEY, DURATION))
        await asyncio.sleep(0.002)
        a.suspended += DURATION  # Between the claim and the look.
        mine = await task
        mine.check()
        assert mine.token == Token(0, 2)

    play(1, story)


def test_unresolved_claim_raises_indefinite_and_is_freed_at_stop():
    async def story(a: ManagerUnderTest, b: ManagerUnderTest) -> None:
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
def test_claim_stays_indefinite_after_any_later_error(kind: type[errors.DbAccessorError]):
    async def story(a: ManagerUnderTest) -> None:
        a.store.troubles = iter([("before", LOST)] + [("before", kind("not now"))] * 1000)
        with pytest.raises(errors.Indefinite, match="not now"):
            await a.manager.claim(KEY, DURATION)

    play(1, story)


def test_claim_retries_overloaded_only_after_indefinite():
    async def story(a: ManagerUnderTest) -> None:
        full = ("before", errors.Overloaded("the queue is full"))
        a.store.troubles = iter([full, ("before", LOST), full, full])
        with pytest.raises(errors.Overloaded):
            await a.manager.claim(KEY, DURATION)
        (await a.manager.claim(KEY, DURATION)).check()

    play(1, story)


def test_revoke_retries_overloaded():
    async def story(a: ManagerUnderTest) -> None:
        await a.manager.claim(KEY, DURATION)
        a.store.troubles = iter([("before", errors.Overloaded("the queue is full"))] * 3)
        await a.manager.revoke(KEY)
        assert a.store.table.history[-1].holder == ""

    play(1, story)


def test_claim_without_a_leader_raises_not_ready_at_its_deadline():
    async def story(a: ManagerUnderTest) -> None:
        a.store.cut = True
        with pytest.raises(errors.NotReady, match="no leader could be reached"):
            await a.manager.claim(KEY, DURATION)
        assert now() < TIMING.claim_seconds + 2

    play(1, story)
