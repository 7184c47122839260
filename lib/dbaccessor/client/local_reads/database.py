"""The `Database` of `connect_async` whose queries run on the copy, in threads, unless they belong to a transaction."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import math
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from dbaccessor.client import retry
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.database import Connector, Consistency, Database, Transaction
from dbaccessor.client.aio.watch import Watch
from dbaccessor.client.local_reads import freshness
from dbaccessor.client.local_reads.queries import Part, Streamed
from dbaccessor.client.local_reads.reader import LocalReader
from dbaccessor.dqlite.protocol import results
from dbaccessor.sql import statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, Rows, named
from dbaccessor.support import blocking

_THREADS: Final = 8
# On the wire, a value takes at most so many bytes besides its content, and a character at most four.
_VALUE_BYTES: Final = 17


class LocalDatabase(Database):
    """A `Database` that tries the local copy first, and passes every other call on to the leader."""

    def __init__(
        self, connector: Connector, name: str, gate: pool.Gate, reader: LocalReader, stale_seconds: float
    ) -> None:
        super().__init__(connector, name, gate=gate)
        self._reader = reader
        self._stale_seconds = stale_seconds
        self._left_leader_at = -math.inf
        self._is_watched = False
        self._threads = ThreadPoolExecutor(_THREADS, "dbaccessor-read")

    async def read(
        self,
        sql: str,
        params: Parameters = (),
        *,
        consistency: Consistency = "linearizable",
        deadline_seconds: float = 10,
    ) -> Rows:
        deadline = self._writers.deadline(deadline_seconds)
        if (rows := await self._read_here(sql, params, deadline, _collect)) is not None:
            return rows
        try:
            return await super().read(sql, params, consistency=consistency, deadline_seconds=retry.left(deadline))
        finally:
            self._left_leader_at = freshness.now()

    async def stream(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 300) -> AsyncIterator[Row]:
        deadline = self._writers.deadline(deadline_seconds)
        if (rows := await self._read_here(sql, params, deadline, lambda rows: rows)) is None:
            async for row in super().stream(sql, params, deadline_seconds=retry.left(deadline)):
                self._left_leader_at = freshness.now()
                yield row
            return
        parts = rows.parts if isinstance(rows, Streamed) else iter([rows.rows])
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
            self._left_leader_at = freshness.now()

    async def _read_here(
        self, sql: str, params: Parameters, deadline: float, finish: Callable[[Rows], Rows | None]
    ) -> Rows | None:
        if self._is_closed() or self._reader.replica() is None:
            return None
        statement = statements.read(sql)
        # No cheaper level knows what a GroupCommit has read, or the position from which a Watch resumes.
        is_strict = self._committers or self._is_watched
        since = freshness.now() if is_strict else max(freshness.moment(self._stale_seconds), self._left_leader_at)
        ends_at = freshness.now() + retry.left(deadline)
        is_given_up = asyncio.Event()
        read = functools.partial(self._reader.read, self.name, statement, statement.bind(params), since)

        def work() -> Rows | None:
            rows = read(ends_at - freshness.now(), is_given_up=is_given_up.is_set)
            return None if rows is None else finish(rows)

        try:
            async with retry.in_time(deadline, "the query did not end in time"):
                return await blocking.call(work, self._threads)
        except BaseException:
            is_given_up.set()
            raise


def _collect(rows: Rows) -> Rows | None:
    """Return the whole result. None if it may be too large for `read`, which the leader's answer then decides."""
    parts: list[Part] = []
    size = 0
    unread = rows.parts if isinstance(rows, Streamed) else [rows.rows]
    for part in unread:
        for value in itertools.chain.from_iterable(part):
            size += _VALUE_BYTES + (4 * len(value) if isinstance(value, str | bytes) else 0)
        if size > results.MAX_RESULT_BYTES // 2:
            return None
        parts.append(part)
    return Rows(rows.columns, tuple(itertools.chain.from_iterable(parts)))
