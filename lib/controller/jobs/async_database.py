"""A job's database for coroutines, with the method names of `dbaccessor.Database`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, TypeVar

from dbaccessor.dbapi.connection import Connection
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, Rows

_MAX_CONNECTIONS: Final = 16

_T = TypeVar("_T")


class _Statements:
    """The statements that both a database and a transaction offer. They raise the errors of `dbaccessor.dbapi`."""

    async def execute(self, sql: str, params: Parameters = ()) -> Result:
        return await self._call(lambda connection: connection._run(sql, params)[0])

    async def executemany(self, sql: str, many: Iterable[Parameters]) -> Result:
        return Result(None, await self._call(lambda connection: connection.executemany(sql, many).rowcount))

    async def read(self, sql: str, params: Parameters = ()) -> Rows:
        return (await self.execute(sql, params)).returned

    query = read

    async def one(self, sql: str, params: Parameters = ()) -> Row:
        """Return the query's only row. Raises LookupError unless there is exactly one row."""
        return (await self.read(sql, params)).one()

    async def scalar(self, sql: str, params: Parameters = ()) -> Any:
        return (await self.read(sql, params)).scalar()

    async def _call(self, work: Callable[[Connection], _T]) -> _T:
        raise NotImplementedError


class AsyncTransaction(_Statements):
    """One connection with one thread. So its calls run in order, even after a caller was cancelled."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._thread = ThreadPoolExecutor(1, "database")

    async def _call(self, work: Callable[[Connection], _T]) -> _T:
        return await asyncio.wrap_future(self._thread.submit(work, self._connection))

    async def _close(self) -> None:
        self._thread.submit(self._connection.rollback)
        closed = self._thread.submit(self._connection.close)
        self._thread.shutdown(wait=False)
        await asyncio.wrap_future(closed)


class AsyncDatabase(_Statements):
    """A job's database for coroutines. Each statement is committed by itself, except in `transaction`."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self._connect = connect
        self._idle: list[AsyncTransaction] = []
        self._free = asyncio.Semaphore(_MAX_CONNECTIONS)
        self._writer = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncTransaction]:
        """Commit when the block ends, and roll back when it raises. Transactions run one after another."""
        async with self._writer, self._borrowed() as transaction:
            await transaction.execute("BEGIN")
            yield transaction
            await transaction._call(Connection.commit)

    async def _call(self, work: Callable[[Connection], _T]) -> _T:
        async with self._free, self._borrowed() as borrowed:
            return await borrowed._call(work)

    @contextlib.asynccontextmanager
    async def _borrowed(self) -> AsyncIterator[AsyncTransaction]:
        borrowed = self._idle.pop() if self._idle else AsyncTransaction(self._connect())
        try:
            yield borrowed
            if borrowed._connection.in_transaction:
                raise RuntimeError("begin a transaction with `async with run.async_db.transaction()`, not with BEGIN")
        except BaseException:
            await borrowed._close()
            raise
        self._idle.append(borrowed)
