"""The contract of a lease store. The fake store and the real one both run these checks."""

from __future__ import annotations

import asyncio
import dataclasses

import pytest

from controller.leases.lease import Key, Token
from controller.leases.store import Heartbeat, LeaseStore, Row
from dbaccessor import errors

KEY = Key("singular-controller", "m", "m")
SECONDS = 10.0


def row(key: Key = KEY, holder: str = "0", count: int = 1, renewals: int = 1, epoch: int = 0) -> Row:
    return Row(key, holder, f"incarnation of {holder}" if holder else "", Token(epoch, count), renewals, 5000, 17, 0)


async def keep(store: LeaseStore) -> None:
    """Run all the checks below, starting with an empty table."""
    await a_lease_is_claimed_once(store)
    await a_renewal_needs_the_state_that_was_seen(store)
    await a_freed_row_stays_and_keeps_its_token(store)
    await a_request_sent_twice_is_done_once(store)
    await move_to_a_state_that_is_not_later_is_refused(store)
    await a_heartbeat_needs_the_number_that_was_seen(store)
    await a_claim_fails_when_the_holder_has_sent_a_heartbeat(store)
    await all_leases_of_one_process_are_freed_at_once(store)
    await changes_come_once_and_in_order(store)
    await concurrent_claims_have_one_winner_per_lease(store)


async def a_lease_is_claimed_once(store: LeaseStore) -> None:
    key = Key("singular-controller", "once", "once")
    assert await store.move(None, row(key, "0"), deadline_seconds=SECONDS) == row(key, "0")
    assert await store.move(None, row(key, "1"), deadline_seconds=SECONDS) == row(key, "0")


async def a_renewal_needs_the_state_that_was_seen(store: LeaseStore) -> None:
    key = Key("singular-controller", "seen", "seen")
    first, second = row(key), row(key, renewals=2)
    # A row that never existed cannot be renewed, and is reported as missing.
    assert await store.move(first, second, deadline_seconds=SECONDS) is None
    await store.move(None, first, deadline_seconds=SECONDS)
    assert await store.move(first, second, deadline_seconds=SECONDS) == second
    assert await store.move(first, row(key, "1", 2, 2), deadline_seconds=SECONDS) == second
    # A matching counter is not enough: the token, including its epoch, must match too.
    for other in (row(key, count=2, renewals=2), row(key, epoch=1, renewals=2)):
        assert await store.move(other, row(key, "1", 9, 9, 9), deadline_seconds=SECONDS) == second
    third = row(key, "1", 2, 3)
    assert await store.move(second, third, deadline_seconds=SECONDS) == third


async def a_freed_row_stays_and_keeps_its_token(store: LeaseStore) -> None:
    key = Key("singular-controller", "freed", "freed")
    await store.move(None, row(key), deadline_seconds=SECONDS)
    freed = row(key, "", 1, 2)
    assert await store.move(row(key), freed, deadline_seconds=SECONDS) == freed
    assert freed.free
    assert await store.move(None, row(key, "1"), deadline_seconds=SECONDS) == freed


async def a_request_sent_twice_is_done_once(store: LeaseStore) -> None:
    key = Key("singular-controller", "twice", "twice")
    await store.move(None, row(key), deadline_seconds=SECONDS)
    second = row(key, renewals=2)
    assert await store.move(row(key), second, deadline_seconds=SECONDS) == second
    await store.move(second, row(key, renewals=3), deadline_seconds=SECONDS)
    assert await store.move(row(key), second, deadline_seconds=SECONDS) == row(key, renewals=3)


async def move_to_a_state_that_is_not_later_is_refused(store: LeaseStore) -> None:
    for before, after in ((row(renewals=2), row(renewals=2)), (row(count=2), row(count=1, renewals=2))):
        with pytest.raises(errors.Refused, match="is not later than"):
            await store.move(before, after, deadline_seconds=SECONDS)


async def a_heartbeat_needs_the_number_that_was_seen(store: LeaseStore) -> None:
    for seen, beats, now in ((1, 2, 0), (0, 2, 2), (0, 3, 2), (2, 4, 4), (2, 5, 4)):
        assert await store.beat(seen, Heartbeat("a heart", beats, 1), deadline_seconds=SECONDS) == now
    assert Heartbeat("a heart", 4, 1) in (await store.changes(0, deadline_seconds=SECONDS)).heartbeats


async def a_claim_fails_when_the_holder_has_sent_a_heartbeat(store: LeaseStore) -> None:
    key = Key("singular-controller", "beating", "beating")
    held, heart = row(key, "7"), row(key, "7").incarnation
    await store.move(None, held, deadline_seconds=SECONDS)
    await store.beat(0, Heartbeat(heart, 1, 0), deadline_seconds=SECONDS)
    told = await store.move(held, row(key, "1", 2, 2), deadline_seconds=SECONDS)
    assert told == held and told.beats == 1
    # The holder's own changes succeed regardless of concurrent heartbeats.
    again = row(key, "7", 2, 2)
    assert await store.move(held, again, deadline_seconds=SECONDS) == again
    assert await store.move(again, row(key, "", 2, 3), deadline_seconds=SECONDS) == row(key, "", 2, 3)
    third = row(key, "7", 3, 4)
    assert await store.move(row(key, "", 2, 3), third, deadline_seconds=SECONDS) == third
    seen = dataclasses.replace(third, beats=1)
    assert await store.move(seen, row(key, "1", 4, 5), deadline_seconds=SECONDS) == row(key, "1", 4, 5)


async def all_leases_of_one_process_are_freed_at_once(store: LeaseStore) -> None:
    keys = [Key("singular-controller", f'all "{n}"', "é") for n in range(4)]
    for key, holder in zip(keys, ("5", "5", "5", "6"), strict=True):
        await store.move(None, row(key, holder), deadline_seconds=SECONDS)
    mark = (await store.changes(0, deadline_seconds=SECONDS)).mark
    own = row(holder="5").incarnation
    assert await store.free_all(own, 18, {keys[1]}, deadline_seconds=SECONDS) == 2
    freed = {dataclasses.replace(row(keys[n], "", 1, 2), since=18) for n in (0, 2)}
    assert set((await store.changes(mark, deadline_seconds=SECONDS)).rows) == freed
    assert [await store.free_all(own, 18, (), deadline_seconds=SECONDS) for _ in range(2)] == [1, 0]


async def changes_come_once_and_in_order(store: LeaseStore) -> None:
    one, other = (Key("singular-controller", name, name) for name in ("change-1", "change-2"))
    mark = (await store.changes(0, deadline_seconds=SECONDS)).mark
    await store.move(None, row(one), deadline_seconds=SECONDS)
    await store.move(None, row(other), deadline_seconds=SECONDS)
    changes = await store.changes(mark, deadline_seconds=SECONDS)
    assert [r for r in changes.rows if r.key in (one, other)] == [row(one), row(other)]
    assert not changes.complete and changes.mark > mark
    await store.move(row(one), row(one, renewals=2), deadline_seconds=SECONDS)
    again = await store.changes(changes.mark, deadline_seconds=SECONDS)
    assert again.rows == (row(one, renewals=2),)
    everything = await store.changes(0, deadline_seconds=SECONDS)
    assert everything.complete
    assert {row(one, renewals=2), row(other)} <= set(everything.rows)
    # A mark beyond the table's newest means that the table was emptied, so every row is reported as new.
    assert await store.changes(everything.mark + 1000, deadline_seconds=SECONDS) == everything


async def concurrent_claims_have_one_winner_per_lease(store: LeaseStore) -> None:
    keys = [Key("singular-controller", f"many-{n}", f"many-{n}") for n in range(20)]
    wanted = [row(key, str(holder)) for key in keys for holder in range(5)]
    told = await asyncio.gather(*(store.move(None, new, deadline_seconds=SECONDS) for new in wanted))
    for key in keys:
        winners = {r for r, new in zip(told, wanted, strict=True) if new.key == key}
        assert len(winners) == 1
    late = [dataclasses.replace(r, late=3) for r in (await store.changes(0, deadline_seconds=SECONDS)).rows]
    assert len({r.key for r in late}) == len(late)
