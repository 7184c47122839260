"""A fake leader and the other voters, each a separate fake node, for tests of leader confirmation."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import pytest

from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.dqlite.protocol.wire import RequestType
from fakes import fake_node
from fakes.fake_node import FakeNode, Request, leader, members

VOTER, STANDBY, SPARE = 0, 1, 2
Play = Callable[[FakeNode, list[FakeNode], Database], Awaitable[None]]


def others(count: int) -> list[FakeNode]:
    made = []
    for number in range(1, count + 1):
        made.append(FakeNode())
        made[-1].name = f"controller-{number}-{number}"
    return made


def hold(play: Play, voters: int = 3, extra: tuple[tuple[int, str, int], ...] = ()) -> None:
    """Run `play` against a leader that lists this many voters, with itself first."""

    async def run() -> None:
        async with FakeNode() as node:
            rest = others(voters - 1)
            node.others = {other.name: other for other in rest}
            node.script = cluster_of(node, rest, extra)
            database = Database(node, "data")
            try:
                await play(node, rest, database)
            finally:
                database.close()
                for other in rest:
                    await other.close()

    asyncio.run(run())


def cluster_of(node: FakeNode, rest: list[FakeNode], extra: tuple[tuple[int, str, int], ...] = ()) -> fake_node.Script:
    told = members((7, node.name, VOTER), *((i, other.name, VOTER) for i, other in enumerate(rest, 1)), *extra)
    return lambda asked: told if asked.type == RequestType.CLUSTER else fake_node.healthy_leader(asked)


def reporting_leader(dqlite_id: int, name: str) -> fake_node.Script:
    return lambda asked: leader(dqlite_id, name)


def count_requests(nodes: list[FakeNode]) -> int:
    return sum(len(node.asked) for node in nodes)


def record_requests(node: FakeNode, rest: list[FakeNode]) -> list[str]:
    """Start recording the requests to the leader and the voters, and return the list. Responses are unaffected.

    "voter" marks a request for a voter's current leader, and "terms" a request for its terms.
    """
    order: list[str] = []

    def note(script: fake_node.Script, word: Callable[[Request], str]) -> fake_node.Script:
        def noted(asked: Request) -> object:
            order.append(word(asked))
            return script(asked)

        return noted

    words = {3: "open", 16: "members"}
    node.script = note(node.script, lambda asked: words.get(asked.type) or asked.text or "still?")
    for other in rest:
        other.script = note(other.script, lambda asked: "voter")
        if other.report is not None:
            other.report = lambda said=other.report: order.append("terms") or said()  # type: ignore[func-returns-value,misc]
    return order


@contextmanager
def unconfirmed() -> Iterator[None]:
    """Expect NotReady. Several reasons are accepted, because on a slow machine the deadline can expire anywhere."""
    with pytest.raises(errors.NotReady, match="confirmed|too late|in time|timed out|deadline|no response|busy|closed"):
        yield
