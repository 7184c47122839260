"""`LocalNode.probe` returns the local node's leader and members, even while the node is stopping."""

from __future__ import annotations

import asyncio

import pytest

from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.local_node import LocalNode, MemberFact, Probe
from dbaccessor.dqlite.protocol.connection import Connection
from fakes.fake_node import END, SILENCE, FakeNode, Request, failure, healthy_leader, leader

# The types of the two requests on the wire.
LEADER, MEMBERS = 0, 16


class Faked(LocalNode):
    """A `LocalNode` that talks to a fake node instead of an abstract socket."""

    def __init__(self, node: FakeNode) -> None:
        super().__init__(7)
        self._node = node

    async def connect(self, deadline_seconds: float) -> Connection:
        return await self._node.connect(deadline_seconds)


def test_probe_returns_none_if_closed_during_the_first_request():
    async def run() -> None:
        async with FakeNode() as node:
            local = Faked(node)

            def stopped_after_the_first_question(asked: Request) -> object:
                local.close()
                return healthy_leader(asked)

            node.script = stopped_after_the_first_question
            assert await local.probe(2) is None

    asyncio.run(run())


def test_probe_returns_none_if_closed_during_the_second_request():
    async def run() -> None:
        async with FakeNode() as node:
            local = Faked(node)

            def stopped_at_the_second_question(asked: Request) -> object:
                if asked.type == MEMBERS:
                    local.close()
                return healthy_leader(asked)

            node.script = stopped_at_the_second_question
            assert await local.probe(2) is None

    asyncio.run(run())


def test_probes_reuse_one_connection():
    async def run() -> None:
        async with FakeNode() as node:
            local = Faked(node)
            said = [await local.probe(2) for _ in range(2)]

            assert said == [Probe("controller-0-7", (MemberFact(7, "controller-0-7", "voter"),))] * 2
            assert [asked.type for asked in node.asked] == [LEADER, MEMBERS] * 2
            assert len(node.connections) == 1

    asyncio.run(run())


@pytest.mark.parametrize("second", [failure(1), leader(), SILENCE, END])
def test_half_answered_probe_returns_none_and_reconnects(second: object, monkeypatch):
    monkeypatch.setattr(local_node, "_RESPONSE_SECONDS", 0.1)

    async def run() -> None:
        async with FakeNode() as node:
            local = Faked(node)
            node.script = lambda asked: second if asked.type == MEMBERS else healthy_leader(asked)
            assert await local.probe(2) is None

            node.script = healthy_leader
            assert await local.probe(2) is not None
            assert len(node.connections) == 2

    asyncio.run(run())


def test_probe_of_a_leaderless_node_returns_its_members():
    async def run() -> None:
        async with FakeNode() as node:
            node.script = lambda asked: leader(0, "") if asked.type == LEADER else healthy_leader(asked)

            said = await Faked(node).probe(2)

            assert said == Probe("", (MemberFact(7, "controller-0-7", "voter"),))

    asyncio.run(run())


def test_a_slow_node_is_asked_once_however_many_callers_give_up():
    async def run() -> None:
        async with FakeNode() as node:
            awake = asyncio.Event()

            async def answer_when_awake(asked: Request) -> object:
                await awake.wait()
                return healthy_leader(asked)

            node.script = answer_when_awake
            local = Faked(node)
            assert await asyncio.gather(*(local.probe(0.01) for _ in range(20))) == [None] * 20
            gone = asyncio.create_task(local.probe(5))
            await asyncio.sleep(0)
            gone.cancel()

            awake.set()

            assert await local.probe(5) == Probe("controller-0-7", (MemberFact(7, "controller-0-7", "voter"),))
            assert [asked.type for asked in node.asked] == [LEADER, MEMBERS]
            assert len(node.connections) == 1

    asyncio.run(run())


def test_concurrent_probes_share_one_request():
    async def run() -> None:
        async with FakeNode() as node:
            local = Faked(node)
            said = await asyncio.gather(*(local.probe(5) for _ in range(20)))
            assert {s and s.leader for s in said} == {"controller-0-7"}
            assert [asked.type for asked in node.asked] == [LEADER, MEMBERS]

    asyncio.run(run())


def test_later_probe_gets_a_fresh_answer():
    async def run() -> None:
        async with FakeNode() as node:
            local = Faked(node)
            for n in range(3):
                name = f"controller-{n}-7"
                node.script = lambda asked, name=name: (
                    leader(7, name) if asked.type == LEADER else healthy_leader(asked)
                )
                said = await asyncio.gather(local.probe(5), local.probe(5))
                assert [s and s.leader for s in said] == [name] * 2

    asyncio.run(run())
