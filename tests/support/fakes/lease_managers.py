"""Lease managers that share one in-memory table, on an event loop with virtual time."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from controller.leases import Key, Manager
from controller.leases import timing as timings
from controller.leases.clock import Clock
from dbaccessor.state.identity import Epoch
from fakes import jumping_loop
from fakes.lease_table import MemoryStore, Table

KEY = Key("singular-controller", "m", "m")
TIMING = timings.for_latency()
DURATION = TIMING.duration_seconds


class ManagerUnderTest:
    """A manager with its store and its clocks, which can be skewed relative to each other."""

    def __init__(self, table: Table, holder: str, *, epoch: Epoch | None = None) -> None:
        self.store = MemoryStore(table, 0.001)
        self.epoch = epoch or Epoch(0, "")
        self.suspended = 0.0
        loop = asyncio.get_running_loop()
        clock = Clock(lambda: 1000 + loop.time() + self.suspended, lambda: 50 + loop.time(), lambda: 1.7e9)
        self.manager = Manager(self.store, holder, lambda: self.epoch, timing=TIMING, clock=clock)

    def __enter__(self) -> ManagerUnderTest:
        self.task = asyncio.get_running_loop().create_task(self.manager.run())
        return self

    def __exit__(self, *_: object) -> None:
        self.task.cancel()

    def kill(self) -> None:
        """Simulate kill -9: stop without releasing any lease."""
        self.store.cut = True
        self.task.cancel()

    async def stop(self) -> None:
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task


@contextlib.asynccontextmanager
async def running_managers(count: int) -> AsyncIterator[list[ManagerUnderTest]]:
    table = Table()
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(ManagerUnderTest(table, str(n))) for n in range(count)]


def play(count: int, story: Callable[..., Awaitable[None]]) -> None:
    async def run() -> None:
        async with running_managers(count) as ones:
            await story(*ones)

    jumping_loop.run(run())


def now() -> float:
    return asyncio.get_running_loop().time()
