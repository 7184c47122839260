"""A machine's state transitions, and its row in the database."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from controller.domain.machines import lifecycle, tables
from controller.domain.machines.lifecycle import BACK_OFF, Machine, NextAction, NotNow, State
from dbaccessor import errors
from fakes.fenced_sqlite import FencedStore, Store

UUIDS = [f"00000000-0000-4000-8000-{n:012d}" for n in range(5)]
M = Machine(UUIDS[0], 0)

CHANGES: dict[str, Callable[[Machine], Machine]] = {
    "about_to_start": lifecycle.about_to_start,
    "started": lambda m: lifecycle.started(m, "i-1", "10.0.0.1"),
    "failed": lambda m: lifecycle.failed(m, "no room", again=True),
    "retried": lifecycle.retried,
    "lost": lambda m: lifecycle.lost(m, "gone"),
    "reported": lambda machine: lifecycle.reported(machine, "10.0.0.2", ""),
    "waits": lambda m: lifecycle.waits(m, "no provider"),
    "removed": lifecycle.removed,
    "stopped": lifecycle.stopped,
}
# From which state each change leads where. What is not named raises NotNow.
TABLE = {
    "pending": {"about_to_start": "starting", "waits": "pending", "retried": "pending", "removed": "stopped"},
    "starting": {
        "about_to_start": "starting",
        "started": "started",
        "failed": "error",
        "waits": "starting",
        "retried": "starting",
        "removed": "stopping",
    },
    "started": {"reported": "started", "lost": "lost", "removed": "stopping"},
    "error": {"retried": "pending", "removed": "stopping"},
    "lost": {"reported": "started", "removed": "stopping"},
    "stopping": {"failed": "stopping", "waits": "stopping", "removed": "stopping", "stopped": "stopped"},
    "stopped": {"removed": "stopped"},
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("state", State)
def test_state_transitions_match_the_table(state: State, change: str):
    machine = Machine(UUIDS[0], 0, state, attempts=0 if state is State.PENDING else 1)
    wanted = TABLE[state].get(change)

    if wanted is None:
        with pytest.raises(NotNow, match=state):
            CHANGES[change](machine)
    else:
        assert CHANGES[change](machine).state == wanted


@pytest.mark.parametrize("change", ["about_to_start", "waits", "lost"])
@pytest.mark.parametrize("state", State)
def test_no_provider_is_asked_for_a_manual_machine(state: State, change: str):
    machine = Machine(UUIDS[0], 0, state, manual=True)

    assert machine.next_action is NextAction.NOTHING
    with pytest.raises(NotNow):
        CHANGES[change](machine)
    assert lifecycle.removed(machine).state in (State.STOPPED, State.STOPPING)


@pytest.mark.parametrize(
    ("machine", "want"),
    [
        (Machine("u", 0), NextAction.START),
        (Machine("u", 0, State.STARTING, attempts=3), NextAction.START),
        (Machine("u", 0, State.STARTED), NextAction.NOTHING),
        (Machine("u", 0, State.ERROR, retry_seconds=4), NextAction.START),
        (Machine("u", 0, State.ERROR), NextAction.NOTHING),
        (Machine("u", 0, State.LOST), NextAction.NOTHING),
        (Machine("u", 0, State.STOPPING), NextAction.STOP),
        (Machine("u", 0, State.STOPPED), NextAction.NOTHING),
    ],
)
def test_wants_follows_from_the_state(machine: Machine, want: NextAction):
    assert machine.next_action is want


def test_remove_skips_stopping_only_if_no_provider_was_asked():
    assert lifecycle.removed(M).state is State.STOPPED
    assert lifecycle.removed(Machine("u", 0, manual=True)).state is State.STOPPED
    # Asked once and failed, then waiting: the provider may have one all the same.
    assert lifecycle.removed(lifecycle.failed(lifecycle.about_to_start(M), "late", again=True)).state is State.STOPPING


def test_backoff_grows_to_a_bound_and_permanent_errors_never_retry():
    machine, waited = M, []
    for _ in range(8):
        machine = lifecycle.failed(lifecycle.about_to_start(machine), "no answer", again=True)
        waited.append(machine.retry_seconds)

    assert waited == [*BACK_OFF, BACK_OFF[-1], BACK_OFF[-1]]
    assert lifecycle.failed(lifecycle.about_to_start(M), "wrong", again=False).retry_seconds is None
    with pytest.raises(NotNow):
        lifecycle.about_to_start(lifecycle.failed(lifecycle.about_to_start(M), "wrong", again=False))


def test_retried_machine_is_due_immediately_and_keeps_its_attempts():
    again = lifecycle.retried(lifecycle.failed(lifecycle.about_to_start(M), "a bad name", again=False))

    assert (again.next_action, again.retry_seconds, again.reason) == (NextAction.START, None, "")
    assert lifecycle.removed(again).state is State.STOPPING
    assert lifecycle.about_to_start(again).attempts == 2


def test_failed_stop_is_always_retried():
    stopping = lifecycle.removed(lifecycle.about_to_start(M))

    failed = lifecycle.failed(stopping, "refused", again=False)

    assert (failed.state, failed.next_action, failed.retry_seconds) == (State.STOPPING, NextAction.STOP, BACK_OFF[0])


# Rows


def run(store: Store, body):
    return asyncio.run(FencedStore(store).run(body))


def test_machine_numbers_increase_and_are_never_reused():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")

    first = run(store, lambda tx: tables.add(tx, UUIDS[:2]))
    run(store, lambda tx: tables.remove(tx, [1]))
    store.rows("DELETE FROM machine WHERE number = 1")
    second = run(store, lambda tx: tables.add(tx, UUIDS[2:4], manual=True))

    assert [m.number for m in (*first, *second)] == [0, 1, 2, 3]
    assert run(store, tables.listed) == (first[0], *second)


def test_add_is_idempotent():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    (first,) = run(store, lambda tx: tables.add(tx, UUIDS[:1]))

    again = run(store, lambda tx: tables.add(tx, UUIDS[:3]))

    assert again[0] == first
    assert [m.number for m in again] == [0, 1, 2]
    assert len(run(store, tables.listed)) == 3


def test_replace_writes_only_over_the_expected_row():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    (before,) = run(store, lambda tx: tables.add(tx, UUIDS[:1]))
    intended = lifecycle.about_to_start(before)

    assert run(store, lambda tx: tables.replace(tx, before, intended)) is True
    run(store, lambda tx: tables.remove(tx, [0]))
    late = lifecycle.started(intended, "i-1", "10.0.0.1")

    assert run(store, lambda tx: tables.replace(tx, intended, late)) is False
    (row,) = run(store, tables.listed)
    assert row.state is State.STOPPING


def test_every_column_round_trips():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    (before,) = run(store, lambda tx: tables.add(tx, UUIDS[:1]))
    for change in (
        lifecycle.about_to_start,
        CHANGES["failed"],
        lifecycle.about_to_start,
        CHANGES["started"],
        CHANGES["lost"],
    ):
        after = change(before)
        assert run(store, lambda tx, b=before, a=after: tables.replace(tx, b, a))
        assert run(store, tables.listed) == (after,)
        before = after


def test_remove_names_unknown_machines_and_changes_nothing():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    run(store, lambda tx: tables.add(tx, UUIDS[:1]))

    with pytest.raises(errors.Refused, match="no machine 7, 9"):
        run(store, lambda tx: tables.remove(tx, [0, 7, 9]))

    (row,) = run(store, tables.listed)
    assert row.state is State.PENDING


def test_retry_refuses_unknown_started_and_manual_machines():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    a, b, _ = run(store, lambda tx: tables.add(tx, UUIDS[:3]))
    run(store, lambda tx: tables.add(tx, UUIDS[3:4], manual=True))

    async def move(tx):
        for machine in (a, b):
            await tables.replace(tx, machine, lifecycle.about_to_start(machine))
        await tables.replace(
            tx, lifecycle.about_to_start(a), lifecycle.failed(lifecycle.about_to_start(a), "wrong", again=False)
        )
        await tables.replace(tx, lifecycle.about_to_start(b), lifecycle.started(lifecycle.about_to_start(b), "i", "a"))

    run(store, move)

    for numbers, words in (
        ([0, 7], "no machine 7"),
        ([0, 1], "only machines in the error state can be retried: machine 1 is started"),
        ([0, 1, 3], "machine 1 is started, machine 3 is manual"),
    ):
        with pytest.raises(errors.Refused, match=words):
            run(store, lambda tx, n=numbers: tables.retry(tx, n))
    assert [m.state for m in run(store, tables.listed)] == ["error", "started", "pending", "pending"]

    tried = run(store, lambda tx: tables.retry(tx, [0, 2, 0]))
    assert [(m.number, m.state) for m in tried] == [(0, "pending"), (2, "pending")]
    # Asked again after a doubt it is as it is.
    assert run(store, lambda tx: tables.retry(tx, [0, 2])) == tried
    assert [m.number for m in run(store, tables.to_do)] == [0, 2]


def test_machines_are_counted_by_their_states():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    run(store, lambda tx: tables.add(tx, UUIDS[:3]))
    run(store, lambda tx: tables.remove(tx, [1]))

    assert run(store, tables.counted) == {
        **dict.fromkeys(State, 0),
        State.PENDING: 2,
        State.STOPPED: 1,
    }


def test_to_do_lists_only_machines_that_need_a_provider_call():
    store = Store("0002-machine.sql", "0005-machine-provider.sql")
    a, b, c, d = run(store, lambda tx: tables.add(tx, UUIDS[:4]))
    run(store, lambda tx: tables.add(tx, UUIDS[4:], manual=True))

    async def move(tx):
        await tables.replace(tx, b, lifecycle.about_to_start(b))
        await tables.replace(
            tx, lifecycle.about_to_start(b), lifecycle.failed(lifecycle.about_to_start(b), "wrong", again=False)
        )
        await tables.replace(tx, c, lifecycle.about_to_start(c))
        await tables.replace(tx, lifecycle.about_to_start(c), lifecycle.started(lifecycle.about_to_start(c), "i", "a"))
        await tables.remove(tx, [d.number])

    run(store, move)

    assert [m.number for m in run(store, tables.to_do)] == [a.number]
    assert set(run(store, tables.provided)) == {a.uuid, b.uuid, c.uuid}
