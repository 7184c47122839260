"""The limiter admits a few callers at a time, lowest rank first."""

from __future__ import annotations

import asyncio

from controller.apiserver.limiter import Limiter


def test_lowest_rank_is_next_and_cancellation_loses_no_turn():
    async def play() -> None:
        turns, had = Limiter(2), []
        go = asyncio.Event()

        async def caller(name: str, rank: float) -> None:
            async with turns.turn(rank):
                had.append(name)
                await go.wait()

        tasks = {}
        for name, rank in (
            ("other", 0),
            ("first", 0),
            ("high", 3),
            ("low", 1),
            ("also low", 1),
            ("gives up", 0),
            ("late", 0),
        ):
            tasks[name] = asyncio.create_task(caller(name, rank))
            await asyncio.sleep(0)
        tasks["gives up"].cancel()
        tasks["first"].cancel()
        await asyncio.sleep(0)  # The turn is given to the next one just now.
        tasks["late"].cancel()
        go.set()
        await asyncio.gather(*tasks.values(), return_exceptions=True)
        assert had[:2] == ["other", "first"]
        assert [name for name in had if name != "late"][2:] == ["low", "also low", "high"]
        async with asyncio.timeout(1), turns.turn(0), turns.turn(0):
            assert turns._free == 0

    asyncio.run(play())


def test_callers_with_a_rank_above_0_leave_one_turn_to_the_others():
    async def play() -> None:
        turns, go, had = Limiter(2), asyncio.Event(), []

        async def caller(rank: float) -> None:
            async with turns.turn(rank):
                had.append(rank)
                await go.wait()

        async with asyncio.TaskGroup() as group:
            for rank in (5, 4, 0, -1):
                group.create_task(caller(rank))
                await asyncio.sleep(0)
            assert had == [5, 0]
            go.set()
        assert had == [5, 0, -1, 4]

    asyncio.run(play())
