"""Queues the pending calls of one `Database`, and commits consecutive `execute` calls together as a *group*.

A group is an ordinary transaction with a single commit mark, so it commits at most once. Each call gets the same
outcome as if the calls had run separately, in order. If the group as a whole fails, its calls run one at a time.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.transaction import PoolRoute, Transaction
from dbaccessor.client.core.journal import Outcome
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.dqlite.protocol import group
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.network import local_writers

MAX_WRITES: Final = 64
_MAX_WRITE_BYTES: Final = 48 << 10
# The number of writes in the first round trip. Each later one carries twice as many as the previous one completed.
_FIRST_WRITES: Final = 16
# A group stops accepting writes after this long, because other processes are waiting for the write lock.
FULL_SECONDS = 0.15
# A group times out after half of the time that its most urgent call has left, clamped to these limits.
_MIN_SECONDS: Final = 0.1
MAX_SECONDS = 0.5
_MAX_ATTEMPTS: Final = 3
# Grouping is suspended for this long after a group fails, because its statements may be slow.
_PAUSE_SECONDS: Final = 5.0
_UNANSWERED: Final = "the statement was sent with a COMMIT, but no response has arrived"

type _Work = ReplayableTransaction[Connection]


@dataclass(eq=False)
class Write:
    """One `Database.execute` call. While `outcome` is None, no group has committed it."""

    call: Call
    deadline: float
    outcome: Result | errors.DbAccessorError | None = None

    @property
    def fits_group(self) -> bool:
        return len(self.call.request) <= _MAX_WRITE_BYTES and group.fits(self.call.statement)


class Backlog:
    """The pending calls, in order. `make_route` returns the route for a transaction with the given deadline."""

    def __init__(self, make_route: Callable[[float], PoolRoute]) -> None:
        self._make_route = make_route
        self._waiting: dict[object, None] = {}
        self._paused_until = 0.0
        # A group runs in its own task, so that cancelling one caller does not affect the others.
        self._task: asyncio.Task[None] | None = None

    @contextlib.contextmanager
    def waiting(self, write: Write | None) -> Iterator[None]:
        """Keep a call in the queue while the block runs. None represents a transaction, which no write may overtake."""
        entry = write or object()
        self._waiting[entry] = None
        try:
            yield
        finally:
            del self._waiting[entry]
            if not self._waiting and self._task is not None:
                self._task.cancel()

    def next_group(self) -> list[Write]:
        """Return the writes at the head of the queue that can commit together."""
        writes: list[Write] = []
        if _now() >= self._paused_until:
            for entry in itertools.islice(self._waiting, MAX_WRITES):
                if not isinstance(entry, Write) or entry.outcome is not None or not entry.fits_group:
                    break
                writes.append(entry)
        return writes

    def start_group(self, first: Write) -> asyncio.Task[None]:
        """Commit the next group in the background. The `Database` must have no other write in flight."""
        self._task = asyncio.create_task(self._commit_group(first))
        return self._task

    async def _commit_group(self, first: Write) -> None:
        """Set the outcome of at least one call, or else suspend grouping."""
        is_done = False
        try:
            for _ in range(_MAX_ATTEMPTS):
                if is_done := await self._attempt(first):
                    return
        except errors.DbAccessorError:
            pass  # Each call will get its own error when it runs separately.
        finally:
            if not is_done and self._waiting:
                self._paused_until = _now() + _PAUSE_SECONDS

    async def _attempt(self, first: Write) -> bool:
        """Try to commit one group. Return False if it was rolled back because a caller abandoned one of its writes."""
        route = self._make_route(first.deadline)
        work = ReplayableTransaction(route, replays=False)
        with local_writers.writing() as route.writer:
            try:
                await route.retries().run(work.begin, route.deadline)
            except errors.DbAccessorError as error:
                first.outcome = error
                return True
            writes = self.next_group()
            route.deadline = max(write.deadline for write in (first, *writes))
            transaction = Transaction(work, route)  # This object sends the heartbeats.
            try:
                await route.writer.open(route.own_name(), route.deadline, read_only=False)
                outcomes = await _run(work, writes) if writes else {}
                if not outcomes.keys() <= self._waiting.keys():
                    await work.roll_back()
                    return False
                await _commit(transaction, outcomes)
                work.release()
                return True
            finally:
                work.release(close=True)
                transaction.end()


async def _run(work: _Work, writes: Sequence[Write]) -> dict[Write, Outcome]:
    """Run as many of the writes as time permits. Their outcomes are valid only if the transaction commits."""
    began_at = _now()
    min_seconds_left = retry.left(min(write.deadline for write in writes))
    deadline = began_at + min(MAX_SECONDS, max(_MIN_SECONDS, min_seconds_left / 2))
    outcomes: dict[Write, Outcome] = {}
    count = _FIRST_WRITES
    while part := writes[len(outcomes) : len(outcomes) + count]:
        try:
            completed = await work.run_group([write.call for write in part], deadline)
        except errors.Indefinite as error:
            for write in part:
                write.outcome = errors.Indefinite(str(error))
            raise
        outcomes.update(zip(part, completed, strict=False))
        count = 2 * len(completed)
        if _now() - began_at >= FULL_SECONDS:
            break
    return outcomes


async def _commit(transaction: Transaction, outcomes: dict[Write, Outcome]) -> None:
    for write in outcomes:
        write.outcome = errors.Indefinite(_UNANSWERED)  # Reported if the call's deadline passes first.
    try:
        await transaction.commit()
    except errors.DbAccessorError as error:
        is_in_doubt = isinstance(error, errors.Indefinite)
        for write in outcomes:
            write.outcome = errors.Indefinite(str(error), code=error.code) if is_in_doubt else None
        raise
    for write, outcome in outcomes.items():
        write.outcome = outcome


def _now() -> float:
    return asyncio.get_running_loop().time()
