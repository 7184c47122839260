"""How much one job may ask of this controller at a time, in all models together. The rest of its work waits."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

# For all jobs. A statement takes one of the leader's 64 threads, which Raft also needs for its disk.
MAX_STATEMENTS: Final = 16


class Limits:
    """The semaphores that bound one job's concurrent work.

    `runs` limits scheduled runs, and `changes` the writes of records, which share a queue with the operator's.
    """

    def __init__(self, all_statements: asyncio.Semaphore) -> None:
        self.runs = asyncio.Semaphore(4)
        self.changes = asyncio.Semaphore(2)
        self._statements = asyncio.Semaphore(4)
        self._all_statements = all_statements

    @contextlib.asynccontextmanager
    async def statement(self) -> AsyncIterator[None]:
        async with self._statements, self._all_statements:
            yield
