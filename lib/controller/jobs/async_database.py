"""`run.async_db`: a job's database for coroutines. Its methods have the same names as those of `dbaccessor.Database`.

It is a thin layer over the job's blocking DB-API connections. Each connection runs in a thread of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from dbaccessor.dbapi.connection import Connection
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, Rows

# The maximum number of concurrent statements outside a transaction. Any others wait.
_MAX_CONNECTIONS: Final = 16


class _Statements:
    """The methods shared by a database and a transaction. They raise the errors of `dbaccessor.dbapi`.

    `controller.jobs.run` recognizes a forgotten `await` by the name of this class in Python's warning.
    """

    async def execute(self, sql: str, params: Parameters = ()) -> Result:
        return await self._call(lambda connection: connection._run(sql, params)[0])

    async def executemany(self, sql: str, many: Iterable[Parameters]) -> Result:
        row_count = await self._call(lambda connection: connection.executemany(sql, many).rowcount)
        return Result(last_insert_id=None, rows_affected=row_count)

    async def read(self, sql: str, params: Parameters = ()) -> Rows:
        result = await self.execute(sql, params)
        return result.returned

    query = read

    async def one(self, sql: str, params: Parameters = ()) -> Row:
        """Return the query's only row. Raises LookupError unless there is exactly one row."""
        rows = await self.read(sql, params)
        return rows.one()

    async def scalar(self, sql: str, params: Parameters = ()) -> Any:
        """Return the first value of the query's first row, or None if there is no row."""
        rows = await self.read(sql, params)
        return rows.scalar()

    async def _call[T](self, work: Callable[[Connection], T]) -> T:
        """Call `work` with a connection, in that connection's thread."""
        raise NotImplementedError


class AsyncTransaction(_Statements):
    """A connection and its thread. The database also borrows these objects for statements outside a transaction.

    Because there is only one thread, the calls run in order, even if the task that made one of them was cancelled.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="database")

    async def _call[T](self, work: Callable[[Connection], T]) -> T:
        return await asyncio.wrap_future(self._thread.submit(work, self._connection))

    async def _close(self) -> None:
        # All steps are queued before the first `await`, so that another cancellation cannot skip one.
        self._thread.submit(self._connection.rollback)
        closed = self._thread.submit(self._connection.close)
        self._thread.shutdown(wait=False)
        await asyncio.wrap_future(closed)


class AsyncDatabase(_Statements):
    """A job's database for coroutines. Outside `transaction`, each statement is committed automatically."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self._connect = connect
        self._idle: list[AsyncTransaction] = []
        self._free_connections = asyncio.Semaphore(_MAX_CONNECTIONS)
        self._transaction_lock = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncTransaction]:
        """Commit when the block ends, and roll back when it raises. Transactions run one after another."""
        async with self._transaction_lock, self._borrow() as transaction:
            await transaction.execute("BEGIN")
            yield transaction
            await transaction._call(Connection.commit)

    async def _call[T](self, work: Callable[[Connection], T]) -> T:
        async with self._free_connections, self._borrow() as borrowed:
            return await borrowed._call(work)

    @contextlib.asynccontextmanager
    async def _borrow(self) -> AsyncIterator[AsyncTransaction]:
        """Lend a connection to the block. If the block raises, the connection is rolled back and closed."""
        borrowed = self._idle.pop() if self._idle else AsyncTransaction(self._connect())
        borrowed._connection._transactions.counters.forget()
        try:
            yield borrowed
            if borrowed._connection.in_transaction:
                raise RuntimeError("begin a transaction with `async with run.async_db.transaction()`, not with BEGIN")
        except BaseException:
            await borrowed._close()
            raise
        self._idle.append(borrowed)
