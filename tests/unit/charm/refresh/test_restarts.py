"""The restart order after a refresh: every case of the rule, and never two units at once."""

import dataclasses
import itertools

import pytest

from control_socket import Status
from db_cluster import UnitBag
from dbaccessor.status import Cluster, Member
from refresh.restarts import DEADLINE_SECONDS, LEADERLESS_SECONDS, Pause, Restart, View, Wait, decide

OLD, NEW = "0ld", "new"
SERVES, BEHIND = UnitBag(code=NEW, serves_with=NEW), UnitBag(code=OLD, serves_with=OLD)
HAS_IT, SILENT = UnitBag(code=NEW), UnitBag()
LATE = DEADLINE_SECONDS
FOR_SOME_TIME = "must restart first (waiting up to 10 minutes)"


def status(
    roles: str = "vvv", *, here: int = 1, silent: str = "", ailing: str = "", leader: str | None = "0"
) -> Status:
    """A member for each letter (voter, stand-by or spare), of which `here` is this unit's."""
    names = {"v": "voter", "b": "stand-by", "s": "spare"}
    members = tuple(
        Member(
            controller_id=str(n),
            role=names[role],
            leader=str(n) == leader,
            answers=str(n) not in silent,
            here=n == here,
            problem="its disk hangs" * (str(n) in ailing),
        )
        for n, role in enumerate(roles)
    )
    return Status(state="serving", cluster=Cluster(leader=leader, members=members))


def view(
    *bags: UnitBag, own: int = 1, seen: Status | None = None, due_seconds: float = 1.0, leaderless_seconds: float = 0.0
) -> View:
    """What unit `own` sees; the bags are those of units 0, 1, … without its own."""
    numbers = [n for n in range(len(bags) + 1) if n != own][: len(bags)]
    peers = {f"c/{n}": dataclasses.replace(bag, controller_id=str(n)) for n, bag in zip(numbers, bags, strict=True)}
    return View(str(own), NEW, due_seconds, seen, leaderless_seconds, peers)


# The turn. Unit 1 of three looks at unit 0, and never at unit 2.


@pytest.mark.parametrize(
    ("before", "due_seconds", "waits"),
    [
        (SERVES, 1.0, False),
        (BEHIND, 1.0, True),  # Its hook has not run yet.
        (BEHIND, LATE, False),  # Its agent is down.
        (BEHIND, -1.0, False),  # The clock was set back: nobody knows how long it has been.
        (SILENT, 1.0, True),  # Its charm is older, or it has only just come, or it is stopped on purpose.
        (SILENT, LATE, False),
        (HAS_IT, 1.0, True),  # It is restarting, or waits itself.
        (HAS_IT, LATE, True),  # The new code does not start there.
        (UnitBag(code=NEW, serves_with=OLD), LATE, True),
        (UnitBag(code=OLD, serves_with=NEW), 1.0, True),  # It served with this code once, and is to go back to it.
    ],
)
@pytest.mark.parametrize("after", [SERVES, BEHIND, SILENT, HAS_IT])
def test_unit_restarts_when_earlier_units_serve_the_new_code(
    before: UnitBag, due_seconds: float, waits: bool, after: UnitBag
):
    decision = decide(view(before, after, seen=status(), due_seconds=due_seconds))

    has_it = before.code == NEW
    wait = Wait("c/0 must restart first", unlimited=True) if has_it else Wait(f"c/0 {FOR_SOME_TIME}")
    assert decision == (wait if waits else Restart("it is this unit's turn"))


def test_restart_order_is_by_unit_number():
    assert decide(view(*[BEHIND] * 10, own=10, seen=status("v" * 11, here=10))) == Wait(f"c/0 {FOR_SOME_TIME}")
    decision = decide(view(SERVES, SERVES, *[BEHIND] * 8, own=10, seen=status("v" * 11, here=10)))
    assert decision == Wait(f"c/2 {FOR_SOME_TIME}")
    assert decide(view(*[SERVES] * 2, *[BEHIND] * 9, own=2, seen=status("v" * 11, here=2))) == Restart(
        "it is this unit's turn"
    )


def test_restart_does_not_wait_for_a_non_member():
    seen = status("vvvv", here=1)
    assert seen.cluster is not None
    left = Status(state="serving", cluster=_without(seen.cluster, "0"))

    assert decide(dataclasses.replace(view(BEHIND, own=1), status=left)) == Restart("it is this unit's turn")


def _without(cluster: Cluster, controller_id: str) -> Cluster:
    members = tuple(m for m in cluster.members if m.controller_id != controller_id)
    return Cluster(leader="2", members=members)


# The margin, in this unit's turn.


@pytest.mark.parametrize(
    ("seen", "lacking"),
    [
        (status("vv"), ""),  # Two members cannot help it.
        (status("vvv"), ""),
        (status("vvvb"), ""),
        (status("vsv"), "2 of 3 voters"),  # Unit 1 comes back without its vote, and gets it in a moment.
        (status("svv"), "2 of 3 voters"),
        (status("vvvb", silent="3"), ""),
        (status("vvvb", silent="2"), "2 of 3 voters"),
        (status("vvv", silent="0", leader="2"), "the quorum would be lost"),
        (status("vvs", silent="2"), "the quorum would be lost"),
        (status("vvv", ailing="2"), "the quorum would be lost"),
        (status("vvvvv", silent="4"), ""),
        (status("vvvvv", silent="34"), "the quorum would be lost"),
        (status("vbvv"), ""),  # It has no vote to take away.
    ],
)
def test_a_member_is_stopped_only_when_the_others_keep_the_quorum(seen: Status, lacking: str):
    assert decide(view(SERVES, seen=seen)) == (
        Wait(lacking, should_poll=True) if lacking else Restart("it is this unit's turn")
    )
    late = decide(view(SERVES, seen=seen, due_seconds=LATE))
    assert isinstance(late, Restart)
    assert lacking in late.reason


def test_unit_waits_for_earlier_units_even_after_the_deadline():
    decision = decide(view(HAS_IT, seen=status(silent="0", leader="2"), due_seconds=LATE))

    assert decision == Wait("c/0 must restart first", unlimited=True)


# Nothing to lose.


@pytest.mark.parametrize(
    "seen",
    [
        Status(state="waiting"),
        status("v", here=1),
        status("v", here=0),
    ],
    ids=["no cluster", "no member", "alone"],
)
def test_unit_not_needed_for_quorum_restarts_immediately(seen: Status):
    assert isinstance(decide(view(own=0 if seen == status("v", here=0) else 1, seen=seen)), Restart)


@pytest.mark.parametrize("seen", [None, status(leader=None)], ids=["silent", "without a quorum"])
def test_unit_unhealthy_for_longer_than_an_election_restarts_out_of_turn(seen: Status | None):
    first = decide(view(BEHIND, seen=seen, leaderless_seconds=LEADERLESS_SECONDS - 1))
    later = decide(view(BEHIND, seen=seen, leaderless_seconds=LEADERLESS_SECONDS))

    assert isinstance(first, Wait) and first.should_poll
    assert isinstance(later, Restart)


# The operator wants to be asked.


@pytest.mark.parametrize(
    ("pause", "own", "after"),
    [
        ("none", 1, ""),
        ("first", 0, ""),
        ("first", 1, "c/0"),
        ("first", 2, "c/1"),
        ("all", 0, ""),
        ("all", 1, "c/0"),
        ("all", 2, "c/1"),
    ],
)
def test_a_refresh_pauses_after_the_first_unit_or_after_each(pause: str, own: int, after: str):
    seen = view(SERVES, SERVES, own=own, seen=status(here=own), due_seconds=LATE)
    asked = dataclasses.replace(seen, pause=pause)

    assert decide(asked) == (Pause(after) if after else Restart("it is this unit's turn"))
    assert decide(dataclasses.replace(asked, resume=True)) == Restart("it is this unit's turn")


@pytest.mark.parametrize(
    ("second", "pause", "decision"),
    [
        (SILENT, "first", Pause("c/0")),
        (BEHIND, "first", Pause("c/0")),
        (dataclasses.replace(SERVES, resumed=OLD), "first", Pause("c/1")),
        (dataclasses.replace(SERVES, resumed=NEW), "first", Restart("it is this unit's turn")),
        (dataclasses.replace(SERVES, resumed=NEW), "all", Pause("c/1")),
    ],
)
def test_a_pause_has_no_deadline_and_ends_only_with_resume_refresh(second: UnitBag, pause: str, decision):
    third = view(SERVES, second, own=2, seen=status(here=2), due_seconds=LATE)

    assert decide(dataclasses.replace(third, pause=pause)) == decision


def test_pause_begins_only_after_earlier_units_serve():
    paused = dataclasses.replace(view(HAS_IT, seen=status()), pause="first")
    assert decide(paused) == Wait("c/0 must restart first", unlimited=True)
    assert decide(dataclasses.replace(paused, resume=True)) == Wait("c/0 must restart first", unlimited=True)


@pytest.mark.parametrize("own", range(3))
def test_with_pauses_only_the_first_unit_restarts_out_of_turn(own: int):
    seen = view(SERVES, BEHIND, own=own, seen=status(here=own, leader=None), leaderless_seconds=LEADERLESS_SECONDS)

    decision = decide(dataclasses.replace(seen, pause="first"))

    if own:
        assert decision == Wait("no leader", should_poll=True)
    else:
        assert isinstance(decision, Restart)
        assert "no leader" in decision.reason


# All of them together.


@pytest.mark.parametrize("bags", list(itertools.product([SERVES, BEHIND, SILENT, HAS_IT], repeat=4)))
def test_at_most_one_pending_unit_may_restart(bags: tuple[UnitBag, ...]):
    waiting = [n for n, bag in enumerate(bags) if bag != SERVES]

    turns = [
        n
        for n in waiting
        if isinstance(decide(view(*bags[:n], *bags[n + 1 :], own=n, seen=status("vvvv", here=n))), Restart)
    ]

    assert turns == waiting[:1]
