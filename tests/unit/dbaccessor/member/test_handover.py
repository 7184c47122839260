"""Leaving the cluster permanently, and choosing the next leader in a handover."""

from __future__ import annotations

import asyncio
import contextlib
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member import commands
from dbaccessor.network.dial import DialError
from dbaccessor.network.handshake import MembershipRequest, Outcome
from fakes import jumping_loop

MEMBERS = (
    Member(1, "controller-0-1", Role.VOTER),
    Member(2, "controller-1-2", Role.VOTER),
    Member(3, "controller-2-3", Role.VOTER),
    Member(4, "controller-3-4", Role.VOTER),
    Member(5, "controller-4-5", Role.STANDBY),
)


def heirs(alive: frozenset[int], times: int, ailing=(), retiring=()) -> set[int]:
    """Return the members to which the first member handed leadership."""
    given: set[int] = set()

    class Connection:
        async def cluster(self) -> tuple[Member, ...]:
            return MEMBERS

        async def transfer(self, dqlite_id: int) -> None:
            given.add(dqlite_id)

        def close(self) -> None:
            pass

    async def connect(seconds: float) -> Connection:
        return Connection()

    running = {i: SimpleNamespace(retiring=i in retiring) for i in alive}
    view = SimpleNamespace(alive=alive, member_problems=ailing, running=running)
    for _ in range(times):
        asyncio.run(commands.hand_leadership_over(SimpleNamespace(dqlite_id=1), SimpleNamespace(connect=connect), view))
    return given


def test_handover_picks_varying_voters_so_two_leavers_do_not_loop():
    # The other leaving member is a live voter like any other, so no voter may be chosen every time.
    assert heirs(frozenset({1, 2, 3, 5}), 100) == {2, 3}


def test_leadership_goes_to_a_healthy_remaining_voter_if_there_is_one():
    assert heirs(frozenset({1, 2, 3, 4}), 20, ailing={2}, retiring={3}) == {4}
    assert heirs(frozenset({1, 2, 3}), 20, ailing={2}, retiring={3}) == {3}


def test_with_no_other_voter_alive_leadership_is_kept():
    assert heirs(frozenset({1, 5}), 3) == set()


def test_request_removal_retries_until_a_leader_removes_the_node():
    answers = [DialError("it does not answer"), Outcome(False, "the quorum would be lost"), Outcome(True, "removed")]
    asked: list[tuple[str, str, int]] = []

    async def membership(leader: str, request: MembershipRequest, seconds: float) -> Outcome:
        asked.append((leader, request.operation, request.dqlite_id))
        answer = answers[len(asked) - 1]
        if isinstance(answer, DialError):
            raise answer
        return answer

    async def probe(seconds: float) -> SimpleNamespace:
        return SimpleNamespace(leader="controller-1-2")

    me = SimpleNamespace(dqlite_id=1, name="controller-0-1", controller_id="0")
    view = SimpleNamespace(removed=False, leader="", members=())
    dialer: Any = SimpleNamespace(membership=membership)

    outcome = jumping_loop.run(
        commands.request_removal(dialer, lambda: view, cast(Any, me), cast(Any, SimpleNamespace(probe=probe)), None)
    )

    assert outcome == Outcome(True, "removed")
    assert asked == [("controller-1-2", "leave", 1)] * 3


def test_request_removal_refuses_the_last_member():
    async def probe(seconds: float) -> SimpleNamespace:
        return SimpleNamespace(leader="controller-0-1")

    me = cast(Any, SimpleNamespace(dqlite_id=1, name="controller-0-1", controller_id="0"))
    local = cast(Any, SimpleNamespace(probe=probe))
    view = SimpleNamespace(removed=False, leader="controller-0-1", members=MEMBERS[:1])

    outcome = jumping_loop.run(commands.request_removal(None, lambda: view, me, local, None))

    assert outcome == Outcome(False, "this is the last member")


def test_request_removal_survives_a_failed_transfer_and_a_lost_response():
    me = SimpleNamespace(dqlite_id=1, name="controller-0-1", controller_id="0")
    view = SimpleNamespace(removed=False, leader="", members=MEMBERS)
    leaders = [SimpleNamespace(leader=member.name) for member in MEMBERS[:2]]
    local = SimpleNamespace(probe=AsyncMock(side_effect=leaders), connect=AsyncMock(side_effect=ConnectionResetError))
    drain = SimpleNamespace(drained=contextlib.nullcontext)

    async def membership(*_: object) -> Outcome:
        view.removed = True
        raise DialError("it does not answer")

    dialer = SimpleNamespace(membership=membership)

    assert jumping_loop.run(commands.request_removal(dialer, lambda: view, me, local, drain)).done
