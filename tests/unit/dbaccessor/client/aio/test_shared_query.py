"""`SharedQuery`: concurrent callers share one query, and never get an answer from before their call."""

from __future__ import annotations

import asyncio
import gc
from typing import Any

import pytest

from dbaccessor.client.aio.shared_query import SharedQuery


class Source:
    """Returns the number of times that it has been called. Each call waits for `go`."""

    def __init__(self) -> None:
        self.asked = 0
        self.go = asyncio.Event()
        self.problem: Exception | None = None

    async def ask(self) -> int:
        self.asked += 1
        number = self.asked
        await self.go.wait()
        if self.problem is not None:
            raise self.problem
        return number


async def under_way(source: Source, shared: SharedQuery[int], number: int) -> asyncio.Task[int]:
    """Start a caller, and return its task once the query of this number is in flight."""
    asking = asyncio.create_task(shared.answer())
    async with asyncio.timeout(5):
        while source.asked < number:
            await asyncio.sleep(0)
    return asking


def test_callers_during_a_query_share_the_next_query():
    async def play() -> None:
        source = Source()
        shared = SharedQuery(source.ask)
        first = await under_way(source, shared, 1)
        later = [asyncio.create_task(shared.answer()) for _ in range(100)]
        await asyncio.sleep(0)
        assert source.asked == 1, "one at a time"
        source.go.set()
        assert await first == 1
        assert await asyncio.gather(*later) == [2] * 100
        assert await shared.answer() == 3

    asyncio.run(play())


def test_failure_reaches_every_caller_and_is_not_cached():
    async def play() -> None:
        source = Source()
        shared = SharedQuery(source.ask)
        asking = [asyncio.create_task(shared.answer()) for _ in range(3)]
        source.problem = OSError("gone")
        source.go.set()
        assert [str(e) for e in await asyncio.gather(*asking, return_exceptions=True)] == ["gone"] * 3
        source.problem = None
        assert await shared.answer() == 2

    asyncio.run(play())


def test_cancelled_caller_does_not_affect_the_others():
    complaints: list[dict[str, Any]] = []

    async def play() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, told: complaints.append(told))
        source = Source()
        shared = SharedQuery(source.ask)
        gone = await under_way(source, shared, 1)
        stays = asyncio.create_task(shared.answer())
        await asyncio.sleep(0)
        gone.cancel()
        with pytest.raises(asyncio.CancelledError):
            await gone
        source.go.set()
        assert await stays == 2
        # A failure that has no caller left does not reach the loop's exception handler.
        source.go.clear()
        source.problem = OSError("gone")
        last = await under_way(source, shared, 3)
        last.cancel()
        source.go.set()
        await asyncio.sleep(0.01)
        gc.collect()

    asyncio.run(play())
    assert complaints == []
