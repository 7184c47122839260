"""Keeps the writes of one `Database` in the order of their calls, although several are on their way at once.

They travel on different connections. So the mark of each one requires that of the write before it, and the leader
refuses a write that has overtaken. A write that is sent again, and each transaction, waits until the earlier ones end.
If more writes wait than can be on their way at once, they commit as a group (`dbaccessor.client.aio.backlog`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.backlog import Backlog, Write
from dbaccessor.client.aio.pool import Pool
from dbaccessor.client.write_window import WriteWindow
from dbaccessor.sql.marks import Anchor, Mark

# A group's search for a leader ends at its first call's deadline too, and that error names the reason.
_GRACE_SECONDS = 0.05
_GROUPS_SECONDS = 1.0


@dataclass(eq=False)
class Turn:
    """One call of `Database.execute`, or one group. `after` is the mark that its first request requires."""

    after: Mark | None
    mark: Mark | None = None  # That of its request, while this is on its way.


class WriteOrder:
    """The calls that have left the pool's queue, which is first come, first served, and have not ended yet."""

    def __init__(self, writers: Pool, backlog: Backlog, name: str) -> None:
        self.window = WriteWindow()
        self._writers = writers
        self._backlog = backlog
        self._problem = f"other transactions on {name} did not finish in time"
        self._turns: list[Turn] = []
        self._change = asyncio.Event()

    @contextlib.asynccontextmanager
    async def transaction(self, deadline: float) -> AsyncIterator[None]:
        """Run the block after all earlier writes, and before all later ones. Raises NotReady or Overloaded."""
        with self._backlog.waiting(None):
            await self._writers.enter(deadline)
            try:
                await self._wait(lambda: not self._turns, deadline)
                yield
            finally:
                self._writers.leave()

    @contextlib.asynccontextmanager
    async def statement(self, write: Write) -> AsyncIterator[Turn | None]:
        """Run the block once the write before it is on its way, or has ended. Raises NotReady or Overloaded.

        The block gets None if a group has given the write its outcome meanwhile.
        """
        with self._backlog.waiting(write):
            try:
                await self._wait_in_queue(write)
            except errors.NotReady:
                if write.outcome is None:
                    raise
        if write.outcome is not None:
            yield None
            return
        turn = Turn(after=self._turns[-1].mark if self._turns else None)
        self._turns.append(turn)
        try:
            yield turn
        finally:
            self._end(turn)

    async def _wait_in_queue(self, write: Write) -> None:
        await self._writers.enter(write.deadline)
        try:
            await self._wait(self._has_room, write.deadline)
            if write.outcome is None and len(self._backlog.next_group()) > self.window.size():
                await self._commit_group(write)
        finally:
            self._writers.leave()

    async def _commit_group(self, first: Write) -> None:
        """The group takes a turn without a mark. So later calls wait for its end, also if this one is cancelled."""
        await self._wait(lambda: not self._turns, first.deadline)
        turn = Turn(after=None)
        self._turns.append(turn)
        self._backlog.start_group(first).add_done_callback(lambda _: self._end(turn))
        await self._wait(lambda: not self._turns, first.deadline + _GRACE_SECONDS)

    def _end(self, turn: Turn) -> None:
        self._turns.remove(turn)
        self._announce()

    def make_mark(self, turn: Turn, anchor: Anchor) -> Mark:
        """Return the mark for a request that is sent now, and let the next write follow it."""
        turn.mark = Mark(anchor, after=None if turn.after is None else turn.after.key)
        self._announce()
        return turn.mark

    def note_skipped_mark(self, turn: Turn) -> None:
        """Note that a write has changed nothing. The leader has refused those behind it, so prefer groups for now."""
        if self._turns[-1] is not turn:
            self.window.narrow(_GROUPS_SECONDS)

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
