"""Keeps the writes of one `Database` in the order of their calls, although several are on their way at once.

They travel on different connections. So the mark of each one requires that of the write before it, and the leader
refuses a write that has overtaken. A write that is sent again, and each transaction, waits until the earlier ones end.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from dbaccessor.client import retry
from dbaccessor.client.aio.pool import Pool
from dbaccessor.client.write_window import WriteWindow
from dbaccessor.sql.marks import Anchor, Mark


@dataclass(eq=False)
class Turn:
    """One call of `Database.execute`. `after` is the mark that its first request requires."""

    after: Mark | None
    mark: Mark | None = None  # That of its request, while this is on its way.


class WriteOrder:
    """The calls that have left the pool's queue, which is first come, first served, and have not ended yet."""

    def __init__(self, writers: Pool, name: str) -> None:
        self.window = WriteWindow()
        self._writers = writers
        self._problem = f"other transactions on {name} did not end in time"
        self._turns: list[Turn] = []
        self._change = asyncio.Event()

    @contextlib.asynccontextmanager
    async def transaction(self, deadline: float) -> AsyncIterator[None]:
        """Run the block after all earlier writes, and before all later ones. Raises NotReady or Overloaded."""
        await self._writers.enter(deadline)
        try:
            await self._wait(lambda: not self._turns, deadline)
            yield
        finally:
            self._writers.leave()

    @contextlib.asynccontextmanager
    async def statement(self, deadline: float) -> AsyncIterator[Turn]:
        """Run the block once the write before it is on its way, or has ended. Raises NotReady or Overloaded."""
        await self._writers.enter(deadline)
        try:
            await self._wait(self._has_room, deadline)
        finally:
            self._writers.leave()
        turn = Turn(after=self._turns[-1].mark if self._turns else None)
        self._turns.append(turn)
        try:
            yield turn
        finally:
            self._turns.remove(turn)
            self._announce()

    def make_mark(self, turn: Turn, anchor: Anchor) -> Mark:
        """Return the mark for a request that is sent now, and let the next write follow it."""
        turn.mark = Mark(anchor, after=None if turn.after is None else turn.after.key)
        self._announce()
        return turn.mark

    async def fall_back(self, turn: Turn, deadline: float) -> None:
        """Note that nothing of this call is committed, and wait until the earlier ones have ended."""
        turn.mark = None
        turn.after = None
        await self._wait(lambda: self._turns[0] is turn, deadline)

    def _has_room(self) -> bool:
        return not self._turns or (len(self._turns) < self.window.size() and self._turns[-1].mark is not None)

    async def _wait(self, fact: Callable[[], bool], deadline: float) -> None:
        while not fact():
            async with retry.in_time(deadline, self._problem):
                await self._change.wait()

    def _announce(self) -> None:
        self._change.set()
        self._change = asyncio.Event()
