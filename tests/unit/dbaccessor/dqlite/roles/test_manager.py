"""`RoleManager` applies one change at a time, based on fresh reports, and reports what it is waiting for."""

from __future__ import annotations

import asyncio

from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Role
from fakes.fake_leader import Leader, named, play
from message_facts import has_facts


def run(leader, seconds):
    async def work(_):
        managing = asyncio.create_task(leader.roles.run())
        await asyncio.wait({managing}, timeout=seconds)
        managing.cancel()

    play(leader, work)


def test_spares_become_standbys_and_then_voters():
    leader = Leader([named(0), named(1, Role.SPARE), named(2, Role.SPARE)])

    run(leader, 2)

    assert leader.members == [named(0), named(1), named(2)]
    assert leader.requests.index("assign 102 stand-by") < leader.requests.index("assign 102 voter")
    assert leader.roles.pending == ""


def test_dead_voter_without_a_replacement_keeps_its_vote():
    leader = Leader([named(0), named(1), named(2)], alive={0, 1})

    run(leader, 50)

    assert (leader.requests, leader.connected) == ([], 0)


def test_a_standby_that_has_died_since_the_last_poll_is_not_promoted():
    leader = Leader([named(0), named(1, Role.STANDBY)])
    leader.died = {101}

    run(leader, 10)

    assert leader.requests == []


def test_a_refused_change_is_shown_logged_once_and_tried_again(caplog):
    leader = Leader([named(0), named(1), named(2, Role.STANDBY)])
    leader.refusal = errors.NotReady("a configuration change is already in progress")

    run(leader, 10)

    assert has_facts(leader.roles.pending, "controller-2-102", "voter", "already in progress")
    assert caplog.text.count("cannot change roles") == 1
    leader.refusal = None
    play(leader, lambda _: leader.roles.settle(0))
    assert leader.requests == ["assign 102 voter"]


def test_a_retiring_leader_hands_leadership_over():
    leader = Leader([named(0), named(1), named(2)])
    leader.retiring = {100}

    run(leader, 2)

    assert leader.requests == ["transfer 101"]
