"""A priority semaphore that limits how many callers run an expensive operation concurrently.

Each caller has a rank, and the next turn goes to the lowest rank. The last free turn is reserved for callers with rank
0 or lower, so callers with a higher rank can never occupy all turns.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import itertools
from collections.abc import AsyncIterator


class Limiter:
    """Grants at most `at_once` concurrent turns. `at_once` must be at least 2."""

    def __init__(self, at_once: int) -> None:
        self._free = at_once
        self._order = itertools.count()
        self._waiting: list[tuple[float, int, asyncio.Future[None]]] = []

    @contextlib.asynccontextmanager
    async def turn(self, rank: float) -> AsyncIterator[None]:
        """Wait for a turn, which lasts as long as the `with` block. Callers with the same rank keep their order."""
        if self._has_turn_for(rank):
            self._free -= 1
        else:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            heapq.heappush(self._waiting, (rank, next(self._order), waiter))
            try:
                await waiter
            except asyncio.CancelledError:
                if not waiter.cancelled():
                    self._release()  # The caller was cancelled just after it got the turn, so release the turn.
                raise
        try:
            yield
        finally:
            self._release()

    def _has_turn_for(self, rank: float) -> bool:
        reserved = 1 if rank > 0 else 0
        return self._free > reserved

    def _release(self) -> None:
        self._free += 1
        while self._waiting and self._has_turn_for(rank=self._waiting[0][0]):
            waiter = heapq.heappop(self._waiting)[2]
            if not waiter.done():
                waiter.set_result(None)
                self._free -= 1
