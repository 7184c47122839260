"""Keeps the writes of one `Database` in call order, even though several can be in flight at the same time.

They use different connections, so each write's commit mark requires the previous write's mark, and the leader rejects a
write that arrives out of order. A resent write or a transaction waits until all earlier writes have finished. If more
writes are waiting than can be in flight, they commit as a group (`dbaccessor.client.aio.backlog`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client import retry, stalls
from dbaccessor.client.aio.backlog import Backlog, Write
from dbaccessor.client.aio.pool import Pool
from dbaccessor.client.write_window import WriteWindow
from dbaccessor.sql.marks import Anchor, Mark

# A group's leader search also ends at its first call's deadline. Wait briefly for that error, which gives the reason.
_GRACE_SECONDS = 0.05
_GROUPS_SECONDS = 1.0


@dataclass(eq=False)
class Turn:
    """One `Database.execute` call, or one group. `after` is the mark that its first request requires."""

    after: Mark | None
    mark: Mark | None = None  # The mark of its request, while that is in flight.


class WriteOrder:
    """Orders the calls that have left the pool's FIFO queue and have not finished yet."""

    def __init__(self, writers: Pool, backlog: Backlog, name: str) -> None:
        self.window = WriteWindow()
        self._writers = writers
        self._backlog = backlog
        self._problem = f"other transactions on {name} did not finish in time{stalls.FIND_HOLDER}"
        self._turns: list[Turn] = []
        self._change = asyncio.Event()

    @contextlib.asynccontextmanager
    async def transaction(self, deadline: float) -> AsyncIterator[None]:
        """Run the block after all earlier writes, and before all later ones. Raises NotReady or Overloaded."""
        with self._backlog.waiting(None):
            await self._writers.enter(deadline, stalls.FIND_HOLDER)
            try:
                await self._wait(lambda: not self._turns, deadline)
                yield
            finally:
                self._writers.leave()

    @contextlib.asynccontextmanager
    async def statement(self, write: Write) -> AsyncIterator[Turn | None]:
        """Run the block once the previous write is in flight or has finished. Raises NotReady or Overloaded.

        Yields None if a group has set the write's outcome in the meantime.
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
        await self._writers.enter(write.deadline, stalls.FIND_HOLDER)
        try:
            await self._wait(self._has_room, write.deadline)
            if write.outcome is None and len(self._backlog.next_group()) > self.window.size():
                await self._commit_group(write)
        finally:
            self._writers.leave()

    async def _commit_group(self, first: Write) -> None:
        """Commit a group in a turn that has no mark, so later calls wait for it even if this one is cancelled."""
        await self._wait(lambda: not self._turns, first.deadline)
        turn = Turn(after=None)
        self._turns.append(turn)
        self._backlog.start_group(first).add_done_callback(lambda _: self._end(turn))
        await self._wait(lambda: not self._turns, first.deadline + _GRACE_SECONDS)

    def _end(self, turn: Turn) -> None:
        self._turns.remove(turn)
        self._announce()

    def make_mark(self, turn: Turn, anchor: Anchor) -> Mark:
        """Return the mark for a request that is about to be sent, and allow the next write to follow it."""
        turn.mark = Mark(anchor, after=None if turn.after is None else turn.after.key)
        self._announce()
        return turn.mark

    def note_skipped_mark(self, turn: Turn) -> None:
        """Record that a write changed nothing. The leader rejects the writes after it, so prefer groups for a while."""
        if self._turns[-1] is not turn:
            self.window.narrow(_GROUPS_SECONDS)

    async def fall_back(self, turn: Turn, deadline: float) -> None:
        """Record that this call has committed nothing, and wait until the earlier calls have finished."""
        turn.mark = None
        turn.after = None
        await self._wait(lambda: self._turns[0] is turn, deadline)

    def _has_room(self) -> bool:
        return not self._turns or (len(self._turns) < self.window.size() and self._turns[-1].mark is not None)

    async def _wait(self, condition: Callable[[], bool], deadline: float) -> None:
        while not condition():
            async with retry.in_time(deadline, self._problem):
                await self._change.wait()

    def _announce(self) -> None:
        self._change.set()
        self._change = asyncio.Event()
