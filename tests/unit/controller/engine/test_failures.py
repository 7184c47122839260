"""The dependency engine counts a worker's consecutive failures until the worker has recovered."""

import asyncio

import pytest

from controller.engine import Engine, Manifold, Missing
from fakes import jumping_loop


class Scripted:
    def __init__(self, steps):
        self._steps = steps

    async def run(self):
        seconds, error = next(self._steps, (1e9, None))
        await asyncio.sleep(seconds)
        raise error


@pytest.mark.parametrize(
    ("steps", "seconds", "count"),
    [
        ([(0, OSError())] * 3, 12, 3),
        ([(0, OSError())] * 3, 30, 0),
        ([(8, OSError())] * 3, 45, 3),
        ([(70, OSError())] * 3, 230, 3),
        ([(70, OSError())] * 3, 370, 0),
        ([(20_000, OSError())] * 3, 60_020, 1),
        ([(0, OSError()), (0, Missing())], 5, 0),
    ],
    ids=[
        "at once",
        "recovered",
        "after some seconds",
        "after a minute",
        "recovered from that",
        "seldom",
        "an input is gone",
    ],
)
def test_failures_counts_consecutive_errors(steps, seconds, count):
    async def play():
        script = iter(steps)
        engine = Engine({"w": Manifold(lambda _: Scripted(script))})
        running = asyncio.create_task(engine.run())
        await asyncio.sleep(seconds)
        found = engine.failures()
        engine.end()
        await running
        return found

    assert sum(failure.count for failure in jumping_loop.run(play()).values()) == count
