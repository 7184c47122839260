"""A voter replaces a leader whose configuration is outdated."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest

from dbaccessor import errors
from dbaccessor.member.leader.duties import LeaderDuties
from dbaccessor.network.handshake import Answer
from fakes import jumping_loop
from fakes.fake_leader import CONF, named


class Follower:
    """Controller 2, a follower. `requests` records the leader that it connects to, and the requests that it sends."""

    def __init__(self, leader: str = "controller-1-101", role: str = "voter") -> None:
        self.requests: list[object] = []
        identity = SimpleNamespace(dqlite_id=102, name="controller-2-102", controller_id="2")
        self.conf = msgspec.structs.replace(CONF, generation=9)
        joins = Answer(accepted=True, dqlite_id=103)
        self.view = SimpleNamespace(
            identity=identity,
            leader=leader,
            local_role=role,
            leader_answer=Answer(accepted=True, generation=8),
            members=(named(1), named(2)),
            alive={101, 102, 103},
            answers={"1": Answer(accepted=True, dqlite_id=101), "3": joins},
        )
        self.refuses = False
        self.dialer = SimpleNamespace(open_stream=AsyncMock(side_effect=ConnectionError("0.4.0 does not drain")))

    def cluster_view(self) -> Any:
        return self.view

    async def to_member(self, name: str, *, deadline: float) -> Follower:
        self.requests.append(name)
        return self

    async def transfer(self, dqlite_id: int) -> None:
        self.requests.append(dqlite_id)
        if self.refuses:
            raise errors.NotLeader("it leads no longer")

    def close(self) -> None:
        self.requests.append("closed")


TAKEN = ["controller-1-101", 102, "closed"]


def requests_after_polls(follower: Follower, seconds: float) -> list[object]:
    """Return the requests that the leader got while the follower polled twice a second."""

    async def work() -> None:
        duties = LeaderDuties(None, follower, follower, None, follower.cluster_view)
        end = asyncio.get_running_loop().time() + seconds
        while asyncio.get_running_loop().time() < end:
            await duties._take_leadership_over()
            await asyncio.sleep(0.5)

    jumping_loop.run(work())
    return follower.requests


@pytest.mark.parametrize(
    ("leader", "role", "departed", "taken"),
    [
        ("controller-1-101", "voter", ("1",), True),
        ("controller-1-101", "voter", ("3", "4"), False),
        ("controller-1-101", "stand-by", ("1",), False),
        ("controller-1-101", "voter", ("1", "2"), False),
        ("controller-2-102", "voter", ("2",), False),
        ("", "voter", ("1",), False),
    ],
)
@pytest.mark.parametrize("refuses", [False, True])
def test_voter_takes_leadership_only_from_a_departed_leader(
    leader: str, role: str, departed: tuple[str, ...], taken: bool, refuses: bool
):
    follower = Follower(leader, role)
    follower.conf = msgspec.structs.replace(follower.conf, departed=departed)
    follower.refuses = refuses

    if taken and refuses:
        with pytest.raises(errors.NotLeader):
            requests_after_polls(follower, 1)
    else:
        requests_after_polls(follower, 1)
    assert follower.requests == (TAKEN if taken else [])


def test_voter_replaces_a_leader_whose_outdated_configuration_blocks_a_join():
    assert requests_after_polls(Follower(), 5) == []
    assert requests_after_polls(Follower(), 6) == TAKEN
    assert requests_after_polls(Follower(role="stand-by"), 60) == []


def test_leader_is_kept_unless_its_outdated_configuration_blocks_a_join():
    nobody_waits, as_new, departed, silent = (Follower() for _ in range(4))
    nobody_waits.view.alive = {101, 102}
    as_new.view.leader_answer = Answer(accepted=True, generation=9)
    departed.conf = msgspec.structs.replace(departed.conf, db_bind_addresses={"1": "10.0.0.11", "2": "10.0.0.12"})
    silent.view.leader_answer = None

    assert [requests_after_polls(each, 60) for each in (nobody_waits, as_new, departed, silent)] == [[], [], [], []]
