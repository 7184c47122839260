"""Local reads for asyncio: the `Database` that `connect_async` returns if this machine has a replica.

A query outside a transaction runs on the replica. It does so in a thread, because SQLite would block the event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from dbaccessor.client import retry
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.database import Connector, Consistency, Database, Transaction
from dbaccessor.client.aio.watch import Watch
from dbaccessor.client.local_reads import freshness
from dbaccessor.client.local_reads.queries import LocalQuery, Part, Streamed
from dbaccessor.client.local_reads.reader import LocalReader
from dbaccessor.dqlite.protocol import results
from dbaccessor.sql import statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, Rows, named
from dbaccessor.support import blocking

_THREADS: Final = 8
# Upper bounds for the size of a value in the leader's response.
_MAX_VALUE_OVERHEAD_BYTES: Final = 17
_MAX_CHARACTER_BYTES: Final = 4


class LocalDatabase(Database):
    """A `Database` whose `read` and `stream` try the replica first. The leader runs everything else."""

    def __init__(
        self, connector: Connector, name: str, gate: pool.Gate, reader: LocalReader, stale_seconds: float
    ) -> None:
        super().__init__(connector, name, gate=gate)
        self._reader = reader
        self._stale_seconds = stale_seconds
        # When the last read or transaction on the leader ended. A later read must not see older data than that did.
        self._used_leader_at = -math.inf
        self._is_watched = False
        self._threads = ThreadPoolExecutor(max_workers=_THREADS, thread_name_prefix="dbaccessor-read")

    async def read(
        self,
        sql: str,
        params: Parameters = (),
        *,
        consistency: Consistency = "linearizable",
        deadline_seconds: float = 10,
    ) -> Rows:
        deadline = self._writers.deadline(deadline_seconds)
        rows = await self._read_replica(sql, params, deadline, fetch_all=True)
        if rows is not None:
            return rows
        try:
            return await super().read(sql, params, consistency=consistency, deadline_seconds=retry.left(deadline))
        finally:
            self._used_leader_at = freshness.now()

    async def stream(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 300) -> AsyncIterator[Row]:
        deadline = self._writers.deadline(deadline_seconds)
        rows = await self._read_replica(sql, params, deadline, fetch_all=False)
        if rows is None:
            async for row in super().stream(sql, params, deadline_seconds=retry.left(deadline)):
                self._used_leader_at = freshness.now()
                yield row
            return
        parts = _parts_of(rows)
        while part := await blocking.call(lambda: next(parts, ())):
            for row in map(named(rows.columns), part):
                yield row

    def watch(self, table: str, *, after: str | None = None, deadline_seconds: float = 60) -> Watch:
        self._is_watched = True
        return super().watch(table, after=after, deadline_seconds=deadline_seconds)

    def close(self) -> None:
        super().close()
        self._threads.shutdown(wait=False)

    @contextlib.asynccontextmanager
    async def _transact(self, *arguments: Any, **options: Any) -> AsyncIterator[Transaction]:
        try:
            async with super()._transact(*arguments, **options) as transaction:
                yield transaction
        finally:
            self._used_leader_at = freshness.now()

    async def _read_replica(self, sql: str, params: Parameters, deadline: float, *, fetch_all: bool) -> Rows | None:
        """Return the replica's result, or None if the leader must run the query.

        With `fetch_all`, the thread also fetches all rows. Without it, the result may be `Streamed`.
        """
        if self._is_closed() or not self._reader.is_attached():
            return None
        statement = statements.read(sql)
        values = statement.bind(params)
        moment = self._required_moment()
        thread_deadline = freshness.now() + retry.left(deadline)  # The thread cannot use the event loop's clock.
        cancelled = asyncio.Event()

        def read_in_thread() -> Rows | None:
            seconds_left = thread_deadline - freshness.now()
            query = LocalQuery(statement, values, timeout_seconds=seconds_left, is_cancelled=cancelled.is_set)
            rows = self._reader.read(self.name, query, moment)
            if rows is not None and fetch_all:
                return _fetch_all(rows)
            return rows

        try:
            async with retry.in_time(deadline, "the query did not finish in time"):
                return await blocking.call(read_in_thread, self._threads)
        except BaseException:
            cancelled.set()
            raise

    def _required_moment(self) -> float:
        """Return the time up to which a read that starts now must see all commits."""
        if self._committers or self._is_watched:
            # A GroupCommit or a Watch shows the program data from the leader, without updating `_used_leader_at`.
            # A read that is allowed to be stale could then see older data than the program already has.
            return freshness.now()
        return max(freshness.required_moment(self._stale_seconds), self._used_leader_at)


def _parts_of(rows: Rows) -> Iterator[Part]:
    if isinstance(rows, Streamed):
        return rows.parts
    return iter([rows.rows])


def _fetch_all(rows: Rows) -> Rows | None:
    """Return the whole result, or None if it may exceed the size limit of `read`.

    The limit applies to the size of the leader's response, which can only be estimated here. If in doubt, the leader
    runs the query, so that the same queries are rejected with and without a replica.
    """
    all_rows: list[tuple[Any, ...]] = []
    size_bytes = 0
    for part in _parts_of(rows):
        for value in itertools.chain.from_iterable(part):
            size_bytes += _MAX_VALUE_OVERHEAD_BYTES
            if isinstance(value, str | bytes):
                size_bytes += _MAX_CHARACTER_BYTES * len(value)
        if size_bytes > results.MAX_RESULT_BYTES // 2:
            return None
        all_rows += part
    return Rows(rows.columns, tuple(all_rows))
