"""Batches many small writes of the same kind into one transaction, and gives each caller its own result.

Dqlite allows one writer at a time, and the next writer has to wait until Raft has replicated the transaction. A
GroupCommit therefore combines all pending requests into one batch, encoded as JSON, which needs only two statements and
one round of replication. Each controller has its own GroupCommit, and they compete for the write lock.

A `Batch` holds the two statements for one table. In this example, a request must supply a lease's current counter:

    INSERT INTO lease (name, holder, counter)
        SELECT value->>0, value->>1, value->>2 + 1 FROM json_each(?) WHERE true
        ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, counter = excluded.counter
        WHERE lease.counter = excluded.counter - 1
    SELECT j.key, l.holder, l.counter FROM json_each(?) AS j JOIN lease AS l ON l.name = j.value->>0
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import msgspec

from dbaccessor import errors
from dbaccessor.client import last_write, retry
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.pool import Pool
from dbaccessor.client.instruments import RequestMetrics
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.sql import marks, parameters, statements

Given = int | str | None

MAX_WAITING = 4096
MAX_REQUESTS = 512
# The size limit for a batch's JSON, which is sent once for each of the two statements. Both copies together must stay
# well below 64 KiB: a larger send would have to wait for TCP acknowledgements.
MAX_BYTES = 28 * 1024


@dataclass(frozen=True)
class Batch:
    """A pair of statements that apply many requests to one table. Raises Refused if either statement is unsuitable.

    Each request is an array of values. The first `key_width` values are its key, and a batch has at most one request
    for each key. Both statements get the array of all requests as their only parameter. Each row that `ask` returns
    begins with the ordinal of its request (`key` of json_each).
    """

    write: str
    ask: str
    key_width: int = 1
    rising: bool = False
    """True if every accepted request changes its row, for example by incrementing a counter.

    COMMIT then needs a quorum, so the leader does not have to be confirmed separately.
    """

    _leaves_mark: ClassVar[bool] = True

    def __post_init__(self) -> None:
        for sql, kind in ((self.write, statements.Kind.WRITE), (self.ask, statements.Kind.READ)):
            statement = statements.check(sql, ("[]",))
            if statement.kind is not kind or statement.returning:
                raise errors.Refused(f"this {statement.verb} cannot be used as a batch's {kind.value} statement")


class UnmarkedBatch(Batch):
    """A batch that writes no commit mark, which saves a page and never needs a new one. `data_version` misses it."""

    _leaves_mark = False


@dataclass(eq=False)
class _Request:
    """One caller's values, waiting to be included in a batch."""

    key: tuple[Given, ...]
    json: bytes
    deadline: float
    outcome: asyncio.Future[tuple[Any, ...] | None]
    sent: bool = False


class GroupCommit:
    """Commits the requests for one table on this controller. `Database.group_commit` creates it."""

    def __init__(self, connections: Pool, leader_check: AsyncLeaderCheck, batch: Batch) -> None:
        self._connections = connections
        self._leader_check = leader_check
        self._batch = batch
        self._waiting: deque[_Request] = deque()
        self._in_flight: list[_Request] = []
        self._task: asyncio.Task[None] | None = None
        self._problem = "it has not been attempted yet"

    async def submit(self, *values: Given, deadline_seconds: float = 10) -> tuple[Any, ...] | None:
        """Write one request.

        Return the row that `ask` produces for it in the same transaction, without the ordinal, or None if there is no
        such row. The result is linearizable even if nothing changed. Cancelling one caller does not affect the others.
        Raises

        - Refused if the request is invalid, ConstraintFailed if it violates a constraint, and Overloaded if the queue
          is full;
        - NotReady if nothing was done by the deadline;
        - Indefinite if the write may have been committed.
        """
        deadline = self._connections.deadline(deadline_seconds)
        outcome = asyncio.get_running_loop().create_future()
        request = _Request(values[: self._batch.key_width], _encode(values), deadline, outcome)
        if self._connections.closed:
            raise errors.NotReady("the database is closed")
        if len(self._waiting) >= MAX_WAITING:
            raise errors.Overloaded(f"{len(self._waiting)} requests are already waiting")
        self._waiting.append(request)
        if self._task is None:
            self._task = asyncio.create_task(self._work())
        deadline_timer = asyncio.get_running_loop().call_at(deadline, self._fail_at_deadline, request)
        try:
            with RequestMetrics(self._connections.measured, self._connections) as measurement:
                measurement.attempt()
                row = await request.outcome
                measurement.answered()
                return row
        finally:
            deadline_timer.cancel()
            last_write.note()

    def close(self) -> None:
        """Stop committing. Requests that were already sent fail with Indefinite, and the rest with NotReady."""
        self._connections.close()
        if self._task is not None:
            self._task.cancel()
        # `_work` also calls this in its `finally`, but that never runs if the task is cancelled before it starts.
        self._fail_all()

    def _fail_all(self) -> None:
        for request in (*self._in_flight, *self._waiting):
            self._fail(request, errors.Indefinite if request.sent else errors.NotReady, "the database was closed")
        self._in_flight = []
        self._waiting.clear()

    def _fail_at_deadline(self, request: _Request) -> None:
        if request.sent:
            self._fail(
                request, errors.Indefinite, "timed out waiting for a response; the batch may have been committed"
            )
        else:
            self._fail(request, errors.NotReady, f"the batch could not be committed in time: {self._problem}")

    async def _work(self) -> None:
        pauses = retry.pauses()
        try:
            while self._waiting:
                self._in_flight = self._take_batch()
                try:
                    if self._in_flight:
                        await self._commit(self._in_flight)
                        pauses = retry.pauses()
                except (errors.NotReady, errors.NotLeader) as error:
                    # Nothing was done. Put the requests back at the front of the queue, for the next batch.
                    self._problem = str(error)
                    for request in self._in_flight:
                        request.sent = False
                    self._waiting.extendleft(reversed(self._in_flight))
                    self._in_flight = []
                    await asyncio.sleep(next(pauses))
        finally:
            self._task = None
            self._fail_all()

    def _take_batch(self) -> list[_Request]:
        """Take one batch from the front of the queue. If several requests have the same key, take only the first."""
        batch: list[_Request] = []
        skipped: list[_Request] = []
        keys: set[tuple[Given, ...]] = set()
        size = 0
        while self._waiting and len(batch) < MAX_REQUESTS:
            request = self._waiting[0]
            if not request.outcome.done() and request.key not in keys and size and size + len(request.json) > MAX_BYTES:
                break
            self._waiting.popleft()
            if request.outcome.done():
                continue  # The caller gave up before anything was sent.
            if request.key in keys:
                skipped.append(request)
                continue
            keys.add(request.key)
            batch.append(request)
            size += len(request.json) + 1
        self._waiting.extendleft(reversed(skipped))
        return batch

    async def _commit(self, requests: Sequence[_Request]) -> None:
        """Write these requests, and set the outcome of each. Raises NotReady or NotLeader if nothing was done."""
        try:
            sent_requests, rows = await self._write(requests)
        except errors.Indefinite as error:
            for request in requests:
                self._fail(request, errors.Indefinite, str(error), error.code)
        except errors.Refused as error:
            if len(requests) == 1:
                self._fail(requests[0], type(error), str(error), error.code)
                return
            # One of the requests is invalid, so none was written. Bisect the batch until only that request fails.
            for request in requests:
                request.sent = False
            half = len(requests) // 2
            await self._commit(requests[:half])
            await self._commit(requests[half:])
        else:
            rows_by_ordinal = {row[0]: row[1:] for row in rows}
            for ordinal, request in enumerate(sent_requests):
                if not request.outcome.done():
                    request.outcome.set_result(rows_by_ordinal.get(ordinal))

    async def _write(self, requests: Sequence[_Request]) -> tuple[Sequence[_Request], Sequence[tuple[Any, ...]]]:
        """Write the requests whose callers are still waiting. Return them, and the rows that `ask` produced."""
        deadline = max(request.deadline for request in requests)

        async def commit(connection: Connection) -> tuple[Sequence[_Request], Sequence[tuple[Any, ...]]]:
            # Finding the leader may have taken a while. A caller whose deadline has passed was told that nothing was
            # done, so its request must no longer be written.
            pending = [request for request in requests if not request.outcome.done()]
            if not pending:
                return (), ()
            for request in pending:
                request.sent = True
            argument = (b"[" + b",".join(request.json for request in pending) + b"]").decode()
            try:
                result, query_result = await connection.group(
                    self._batch.write,
                    self._batch.ask,
                    argument,
                    mark_sql=marks.unanchored() if self._batch._leaves_mark else "",
                    deadline_seconds=retry.left(deadline),
                )
            except errors.Refused:
                # A deposed leader may have rejected the request because of stale data, so confirm the leader first.
                await self._leader_check.confirm_read(connection, deadline=deadline)
                raise
            if not (self._batch.rising and result.rows_affected):
                try:
                    await self._leader_check.confirm_read(connection, deadline=deadline)
                except (errors.NotReady, errors.NotLeader) as error:
                    if not result.rows_affected:
                        raise
                    raise errors.Indefinite(f"committed, but the leader could not be confirmed: {error}") from error
            return pending, query_result.rows

        return await self._connections.use(deadline, commit)

    def _fail(self, request: _Request, kind: type[errors.DbAccessorError], message: str, code: int = 0) -> None:
        if not request.outcome.done():
            request.outcome.set_exception(kind(message, code=code))


def _encode(values: tuple[Given, ...]) -> bytes:
    for position, value in enumerate(values, 1):
        if value is not None and not isinstance(value, (int, str)):
            # Reject bytes because JSON has no blobs, and floats because SQLite can misread their last digit in JSON.
            raise errors.Refused(
                f"value {position}: type {type(value).__name__} is not supported in a batch; use int or str"
            )
        problem = parameters.value_problem(value)
        if problem:
            raise errors.Refused(f"value {position}: {problem}")
    encoded = msgspec.json.encode([int(value) if isinstance(value, bool) else value for value in values])
    if len(encoded) > MAX_BYTES:
        raise errors.Refused(f"the request is {len(encoded)} bytes, but the limit for a batch is {MAX_BYTES}")
    return encoded
