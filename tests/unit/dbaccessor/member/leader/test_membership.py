"""Join and leave requests: changes are made one at a time, and never cost the quorum."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from dbaccessor import errors
from dbaccessor.conf import Changes
from dbaccessor.dqlite import quorum as cluster
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member.leader.membership import Membership, removal_problem
from fakes.fake_leader import CONF, Leader, failing, named, play, request
from message_facts import has_facts


def test_concurrent_joins_are_all_added():
    leader = Leader([named(0)])

    async def work(made: Membership) -> list[Any]:
        return await asyncio.gather(*(made.handle(request("join", n)) for n in (1, 2, 3)))

    assert [o.done for o in play(leader, work)] == [True] * 3
    assert leader.members == [named(0), *(named(n, Role.SPARE) for n in (1, 2, 3))]


def test_a_voter_that_leaves_is_replaced_before_it_is_removed():
    leader = Leader([named(0), named(1), named(2), named(3, Role.STANDBY)])
    leader.retiring = {101}

    assert play(leader, lambda made: made.handle(request("leave", 1))).done

    assert leader.requests == ["assign 103 voter", "assign 101 stand-by", "remove 101"]


def test_departed_members_are_removed_one_at_a_time_silent_ones_first():
    leader = Leader([named(n, Role.VOTER if n < 3 else Role.STANDBY) for n in range(5)], alive={0, 1, 3, 4})
    leader.conf = msgspec.structs.replace(CONF, departed=("1", "2", "4"))

    async def work(made: Membership) -> None:
        await made.remove_departed()
        assert leader.requests == ["remove 102"]
        for _ in range(5):
            await made.remove_departed()

    play(leader, work)

    assert leader.requests == ["remove 102", "assign 103 voter", "remove 101", "remove 104"]


def test_responding_departed_voters_are_all_replaced_before_one_is_removed():
    """Otherwise one voter would be left in between, and new writes would be on its disk alone."""
    leader = Leader([named(n, Role.VOTER if n < 3 else Role.STANDBY) for n in range(5)])
    leader.conf = msgspec.structs.replace(CONF, departed=("1", "2"))

    play(leader, lambda made: made.remove_departed())

    assert leader.members == [named(0), named(2, Role.STANDBY), named(3), named(4)]


def test_without_departed_members_the_leader_does_not_connect_to_its_node():
    leader = Leader([named(0), named(1), named(2)])

    play(leader, lambda made: made.remove_departed())

    assert leader.connected == 0


def test_repeated_join_succeeds_and_adds_the_member_once():
    leader = Leader([named(0)])

    async def work(made: Membership) -> list[Any]:
        return [await made.handle(request("join", 1)) for _ in range(2)]

    assert [o.done for o in play(leader, work)] == [True, True]
    assert [what for what in leader.requests if what.startswith("add")] == ["add controller-1-101"]


def test_join_removes_the_earlier_node_of_the_same_controller(rows: set[str]):
    leader = Leader([named(0), named(1), named(2)], alive={0, 1})

    assert play(leader, lambda made: made.handle(request("join", 2, 999))).done

    assert leader.requests == ["remove 102", "add controller-2-999"]
    assert rows == {"controller-2-999"}


@pytest.mark.parametrize(
    ("refusal", "left"),
    [
        (errors.Refused("no"), set()),
        (errors.NotLeader("gone"), set()),
        (errors.NotReady("busy"), set()),
        (errors.Indefinite("no answer"), {"controller-1-101"}),
    ],
)
def test_failed_join_keeps_its_row_only_if_indefinite(rows: set[str], refusal: errors.DbAccessorError, left: set[str]):
    leader = Leader([named(0)])
    leader.refusal = refusal

    outcome = play(leader, lambda made: made.handle(request("join", 1)))

    assert not outcome.done
    assert str(refusal) in outcome.reason
    assert rows == left


def test_departed_or_unlisted_joiner_and_non_leader_are_refused():
    leader = Leader([named(0)])
    leader.conf = msgspec.structs.replace(CONF, departed=("1",), db_bind_addresses={"0": "10.0.0.10"})
    for n, reason in ((1, "controller 1 departed"), (2, "has no address for controller 2 yet")):
        outcome = play(leader, lambda made, n=n: made.handle(request("join", n)))
        assert not outcome.done
        assert reason in outcome.reason
    leader.leads = False
    assert "is not the leader" in play(leader, lambda made: made.handle(request("leave", 1))).reason
    assert leader.requests == []


def test_unlisted_standalone_joiner_is_told_which_command_adds_it():
    leader = Leader([named(0)])
    leader.conf = msgspec.structs.replace(CONF, db_bind_addresses={"0": "10.0.0.10"}, application="", changes=Changes())

    assert "dbaccessor add-member" in play(leader, lambda made: made.handle(request("join", 2))).reason


@pytest.mark.parametrize(
    ("changes", "is_added"),
    [({}, True), ({"application": ""}, False), ({"tls": "off"}, False), ({"departed": ("1",)}, False)],
    ids=["a unit with a certificate", "without a charm", "without certificates", "departed"],
)
def test_a_unit_joins_although_the_leaders_configuration_does_not_list_it(changes: dict[str, Any], is_added: bool):
    leader = Leader([named(0)])
    changes = {"application": "control", "db_bind_addresses": {"0": "10.0.0.10"}, **changes}
    leader.conf = msgspec.structs.replace(CONF, **changes)
    asked = msgspec.structs.replace(request("join", 1), address="10.0.0.11")

    assert play(leader, lambda made: made.handle(asked)).done == is_added
    assert leader.requests[:2] == ["remember 1 at 10.0.0.11, generation 5", "add controller-1-101"] * is_added


def test_removal_problem_refuses_exactly_the_removals_that_lose_quorum():
    roles = (Role.VOTER, Role.STANDBY, Role.SPARE)
    for size in (1, 2, 3, 4):
        for given in itertools.product(roles, repeat=size):
            members = [named(n, role) for n, role in enumerate(given)]
            for alive in itertools.product((True, False), repeat=size):
                answering = {m.dqlite_id for m, a in zip(members, alive, strict=True) if a}
                for leaving in members:
                    left = [m for m in members if m is not leaving]
                    lost = removal_problem(members, leaving, frozenset(answering)) is not None
                    assert lost is not cluster.has_quorum(left, answering), (members, answering, leaving)


def test_leave_is_refused_only_if_it_would_lose_the_quorum():
    leader = Leader([named(0), named(1), named(2)], alive={0, 1})

    refused = play(leader, lambda made: made.handle(request("leave", 1)))
    assert not refused.done
    assert has_facts(refused.reason, "2 voters", 1, "reached", 2, "needed")
    assert play(leader, lambda made: made.handle(request("leave", 2))).done
    assert play(leader, lambda made: made.handle(request("leave", 1))).done
    assert play(leader, lambda made: made.handle(request("leave", 1))).reason == "is not a member"
    assert not play(leader, lambda made: made.handle(request("leave", 0))).done, "not the leader itself"
    assert leader.requests == ["remove 102", "remove 101"]


@pytest.mark.parametrize("departed", [False, True])
def test_voter_is_not_removed_if_another_has_just_died(departed: bool):
    """Two voters would be left, one of them dead: the cluster could neither write nor undo the removal."""
    leader = Leader([named(0), named(1), named(2)])
    leader.died = {102}
    if departed:
        leader.conf = msgspec.structs.replace(CONF, departed=("1",))
        play(leader, lambda made: made.remove_departed())
    else:
        outcome = play(leader, lambda made: made.handle(request("leave", 1)))
        assert has_facts(outcome.reason, "2 voters", 1, "reached", 2, "needed")

    assert leader.requests == []


class Meanwhile(Leader):
    """A leader that calls `happens` while it waits for the roles to settle."""

    happens: Callable[[], None]

    async def cluster(self) -> tuple[Member, ...]:
        members = await super().cluster()
        self.happens()
        return members


@pytest.mark.parametrize("seen", [True, False])
def test_leave_checks_the_quorum_after_the_roles_have_settled(seen: bool):
    """The leaving member has just been restarted, and may answer again or not. The other voter dies at that moment."""
    leader = Meanwhile([named(0), named(1), named(2)], alive={0, 2})

    def happens() -> None:
        leader.died = {102}
        if seen:
            leader.alive.add(101)

    leader.happens = happens

    outcome = play(leader, lambda made: made.handle(request("leave", 1)))

    assert has_facts(outcome.reason, "2 voters", 1, "reached", 2, "needed")
    assert leader.requests == []


def test_a_leader_that_is_deposed_while_the_roles_settle_changes_nothing():
    leader = Meanwhile([named(0), named(1), named(2)])
    leader.happens = lambda: setattr(leader, "leads", False)

    outcome = play(leader, lambda made: made.handle(request("leave", 1)))

    assert outcome.reason == "this node is not the leader"
    assert leader.requests == []


def test_repeated_leave_deletes_a_leftover_row(rows: set[str], monkeypatch: pytest.MonkeyPatch):
    leader = Leader([named(0), named(1), named(2)])
    rows |= {m.name for m in leader.members}
    failing(monkeypatch, "delete", 1)

    async def work(made: Membership) -> None:
        assert (await made.handle(request("leave", 2))).done
        assert "controller-2-102" in rows
        assert (await made.handle(request("leave", 2))).reason == "is not a member"

    play(leader, work)

    assert rows == {"controller-0-100", "controller-1-101"}


def test_non_member_cannot_delete_the_row_of_a_member(rows: set[str]):
    leader = Leader([named(0), named(1)])
    rows |= {m.name for m in leader.members}
    asks = msgspec.structs.replace(request("leave", 2), name="controller-1-101")

    assert play(leader, lambda made: made.handle(asks)).done

    assert rows == {"controller-0-100", "controller-1-101"}


def test_a_request_behind_an_endless_change_times_out_and_changes_nothing():
    leader = Leader([named(0)])

    async def work(made: Membership) -> Any:
        async with leader.roles.lock:
            return await made.handle(request("join", 1))

    outcome = play(leader, work)

    assert (outcome.done, leader.requests) == (False, [])
    assert "try again" in outcome.reason


@pytest.mark.parametrize("step", ["settle", "poll"])
def test_a_leader_that_is_deposed_during_a_removal_removes_no_member(step: str):
    leader = Leader([named(0), named(1), named(2)])
    leader.conf = msgspec.structs.replace(CONF, departed=("1",))

    async def depose(*_: object) -> None:
        leader.leads = False

    leader.roles.settle = depose if step == "settle" else asyncio.sleep
    leader.poll = depose

    play(leader, lambda made: made.remove_departed())

    assert (leader.leads, leader.requests) == (False, [])
