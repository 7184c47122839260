"""Transactions and reads on one namespace (a Dqlite database), carried out by the leader.

Any controller can run a transaction: this module finds the leader. If an attempt has certainly changed nothing, it is
repeated until the deadline (`dbaccessor.client.retry`). If no leader says in time whether a write has happened, the
call raises Indefinite. Without a leader or a quorum, every call raises NotReady at its deadline.

Reads are linearizable: each returned value was current at some moment after the call began. Other voters confirm each
read (`dbaccessor.client.aio.leader_check`). `consistency="leader"` skips this confirmation, and saves one round of
requests. But a leader that was paused and replaced then returns old data, until it notices the new leader.

Each Database has its own connections and queues, so a stuck database does not block the others.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Literal, TypeVar

from dbaccessor import errors
from dbaccessor.client import last_write, retry
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.backlog import Backlog, Write
from dbaccessor.client.aio.batch_writer import Batch, GroupCommit
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.pool import ConnectionBudget
from dbaccessor.client.aio.shared_write import SharedWrite
from dbaccessor.client.aio.task_counters import TaskCounters
from dbaccessor.client.aio.transaction import PoolRoute, Transaction
from dbaccessor.client.aio.watch import Watch
from dbaccessor.client.aio.write_order import Turn, WriteOrder
from dbaccessor.client.connectors import Connector
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.instruments import Namespace, Request
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.connection import Connection, Query
from dbaccessor.dqlite.protocol.large_result import Spool
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.network import local_writers
from dbaccessor.sql import statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, Rows

__all__ = ["Connector", "Consistency", "Database", "Transaction"]

Consistency = Literal["linearizable", "leader"]

# The sizes of the connection pools. Dqlite allows only one writer at a time. More readers would not be faster, because
# the leader answers all of them in one thread.
_WRITERS = 1
_READERS = 8
# So much of a streamed result stays in memory.
_STREAM_MEMORY_BYTES = 1 << 20
# After a write that the leader could not share, even two waiting writes form a group for so long. They are likely to be
# of the same kind, and each would need a transaction too.
_UNSHARED_SECONDS = 1.0

_T = TypeVar("_T")


class Database:
    """One Dqlite database (a namespace). Its writing transactions run one after another, and its reads in parallel.

    The databases of a process share a `confirmer`. Without a `confirmer`, this database creates its own. `gate` is
    called before a connection is opened, see `dbaccessor.client.aio.pool`. Databases that share a `budget` limit their
    connections together.
    """

    def __init__(
        self,
        connector: Connector,
        name: str,
        confirmer: AsyncLeaderCheck | None = None,
        gate: pool.Gate | None = None,
        budget: ConnectionBudget | None = None,
    ) -> None:
        self.name = name
        self._leader_check = AsyncLeaderCheck(connector) if confirmer is None else confirmer
        self._owns_leader_check = confirmer is None
        self._writers = pool.Pool(connector, name, _WRITERS, "transactions", gate, budget)
        self._readers = pool.Pool(connector, name, _READERS, "reads", gate, budget, read_only=True)
        self._connector = connector
        self._gate = gate
        self._budget = budget
        self._committers: list[GroupCommit] = []
        self._order = WriteOrder(self._writers, Backlog(lambda deadline: self._route(False, deadline)), name)
        self._counters = TaskCounters()
        self._measured = self._writers.measured
        self.waiting_patches: dict[int, str] = {}
        """Number and name of the schema patches that could not run yet when this program called `create_database`."""

    async def __aenter__(self) -> Database:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def measure(self, namespace: Namespace) -> Database:
        """Export this database's metrics through the counters in `namespace`. Return the database."""
        self._measured = self._writers.measured = self._readers.measured = namespace
        return self

    @contextlib.asynccontextmanager
    async def transaction(self, *, read_only: bool = False, deadline_seconds: float = 10) -> AsyncIterator[Transaction]:
        """Run the block as one transaction on the leader. Commit when the block ends, and roll back when it raises.

        After a change of leader, the statements are replayed, and the block goes on if their results are the same.

        BEGIN is retried until the deadline. If the block still runs at the deadline, the transaction is rolled back at
        once. The next statement or the end of the block then raises NotReady.

        The reads are confirmed only when the block ends without an error. Until then they may be old data, so do not
        act on them. With `read_only`, all statements see the data of one moment, and writers need not wait for the
        block. Raises

        - NotReady or NotLeader if nothing was done, or if the reads could not be confirmed;
        - Indefinite if COMMIT was not answered, and no leader tells its outcome by the deadline;
        - Refused if a statement failed.
        """
        deadline = self._writers.deadline(deadline_seconds)
        with Request(self._measured) as request:
            try:
                route = self._route(read_only, deadline)
                work = ReplayableTransaction(route, replays=True, read_only=read_only)
                async with self._transact(work, route, request) as transaction:
                    yield transaction
            except errors.Refused as error:
                await self._name_patch(error)
                raise

    def _route(self, read_only: bool, deadline: float) -> PoolRoute:
        if read_only:
            return PoolRoute(self._readers, self._leader_check, deadline, lambda: "")
        return PoolRoute(self._writers, self._leader_check, deadline, lambda: self._connector.own_name)

    @contextlib.asynccontextmanager
    async def _transact(
        self, work: ReplayableTransaction[Connection], route: PoolRoute, request: Request, *, has_turn: bool = False
    ) -> AsyncIterator[Transaction]:
        """Make one attempt at a transaction: wait for its turn, begin, run the block, and commit."""
        read_only = work.read_only

        async def begin() -> None:
            request.attempt()
            await work.begin(route.deadline)
            request.answered()

        async with contextlib.AsyncExitStack() as stack:
            if read_only:
                await route.pool.enter(route.deadline)
                stack.callback(route.pool.leave)
            elif not has_turn:
                await stack.enter_async_context(self._order.transaction(route.deadline))
                stack.callback(last_write.note)
            with local_writers.writing() as route.writer:
                await retry.Retries(route.deadline, self._is_closed).run(begin)
                counters = self._counters.begin()
                transaction = Transaction(
                    work, route, read_only=read_only, foreign_keys=work.foreign_keys, counters=counters
                )
                try:
                    await route.writer.open(self._connector.own_name, route.deadline, read_only=read_only)
                    yield transaction
                    await transaction.commit()
                    if not read_only:
                        self._counters.keep(counters)
                except BaseException as error:
                    await transaction.roll_back(error)
                    raise
                finally:
                    transaction.end()

    async def run(
        self,
        fn: Callable[[Transaction], Awaitable[_T]],
        *,
        read_only: bool = False,
        foreign_keys: bool = True,
        deadline_seconds: float = 10,
    ) -> _T:
        """Run `fn` in a transaction. Return the result of `fn` when the transaction is committed and confirmed.

        If an attempt has certainly changed nothing, the whole transaction is repeated. So `fn` may be called several
        times, and must change nothing outside its transaction. After Indefinite, there is no retry.

        With `foreign_keys=False`, SQLite ignores foreign keys: if a row is deleted, the rows that refer to it stay as
        they are. So a table can be dropped and created again, although other tables refer to it. All references are
        checked before COMMIT. If one refers to a missing row, Refused is raised.
        """
        deadline = self._writers.deadline(deadline_seconds)
        with Request(self._measured) as request:
            return await self._run(fn, request, deadline, read_only, foreign_keys)

    async def _run(
        self,
        fn: Callable[[Transaction], Awaitable[_T]],
        request: Request,
        deadline: float,
        read_only: bool = False,
        foreign_keys: bool = True,
        *,
        has_turn: bool = False,
    ) -> _T:
        route = self._route(read_only, deadline)
        work = ReplayableTransaction(route, replays=False, read_only=read_only, foreign_keys=foreign_keys)

        async def attempt() -> _T:
            work.replays = False
            async with self._transact(work, route, request, has_turn=has_turn) as transaction:
                return await fn(transaction)

        try:
            return await retry.Retries(deadline, lambda: self._is_closed() or work.retries_exhausted).run(attempt)
        except errors.Refused as error:
            await self._name_patch(error)
            raise

    async def execute(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 10) -> Result:
        """Run and commit one statement that writes. Calls that wait at the same time share their commit."""
        deadline = self._writers.deadline(deadline_seconds)
        with Request(self._measured) as request:
            statement = statements.read(sql)
            if not statement.counts_rows or statement.called_counters:
                return await self._run(lambda tx: tx.execute(sql, params), request, deadline)
            statement = statement.with_rowid if statement.is_upsert else statement
            write = Write(Call(statement, statement.bind(params)), deadline)
            try:
                async with self._order.statement(write) as turn:
                    if turn is None:
                        result = await self._take_outcome(write, request)
                    else:
                        result = await self._commit_in_turn(write, turn, request, lambda tx: tx.execute(sql, params))
            finally:
                last_write.note()
            counters = self._counters.begin()
            result = counters.note(statement, result)
            self._counters.keep(counters)
            return result

    async def _take_outcome(self, write: Write, request: Request) -> Result:
        """Return the result that a group has given the write, or raise its error."""
        assert write.outcome is not None
        request.attempt()
        if isinstance(write.outcome, errors.Refused):
            await self._name_patch(write.outcome)
        if isinstance(write.outcome, errors.DbAccessorError):
            raise write.outcome
        request.answered()
        return write.outcome

    async def _commit_in_turn(
        self, write: Write, turn: Turn, request: Request, run: Callable[[Transaction], Awaitable[Result]]
    ) -> Result:
        """Commit the write in one round trip, or else `run` it in a transaction."""
        with SharedWrite(write.call, self._route(False, write.deadline), self._order, turn, request) as shared:
            if (result := await shared.commit()) is not None:
                return result
            result = await self._run(run, request, write.deadline, has_turn=True)
        self._order.window.narrow(_UNSHARED_SECONDS)
        return result

    async def executemany(self, sql: str, many: Iterable[Parameters], *, deadline_seconds: float = 10) -> Result:
        """Run one statement once for each set of values, all in one transaction."""
        kept = list(many)  # A retry needs them again.
        return await self.run(lambda tx: tx.executemany(sql, kept), deadline_seconds=deadline_seconds)

    async def executescript(self, script: str, *, deadline_seconds: float = 10) -> None:
        """Run several statements in one transaction."""
        await self.run(lambda tx: tx.executescript(script), deadline_seconds=deadline_seconds)

    async def one(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 10) -> Row:
        """Return the only row of a query. Raises LookupError if there is none, or more than one."""
        return (await self.read(sql, params, deadline_seconds=deadline_seconds)).one()

    async def scalar(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 10) -> Any:
        """Return the first value of a query's first row, or None if there is no row."""
        return (await self.read(sql, params, deadline_seconds=deadline_seconds)).scalar()

    async def stream(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 300) -> AsyncIterator[Row]:
        """Yield the rows of a query, however many they are. They wait in a temporary file until all have arrived.

        The deadline does not count the time in which you take the rows.
        """
        deadline = self._writers.deadline(deadline_seconds)
        query = Query(sql, params)

        async def fetch(connection: Connection) -> tuple[str, ...]:
            request.attempt()
            spool.clear()
            try:
                columns = await connection.stream(query, spool.add, deadline_seconds=retry.left(deadline))
            except errors.Refused:
                if connection.usable:
                    await self._leader_check.confirm_read(connection, deadline=deadline)
                raise
            await self._leader_check.confirm_read(connection, deadline=deadline)
            request.answered()
            if query.statement.changes_setting:
                connection.close()
            return columns

        spool = Spool(_STREAM_MEMORY_BYTES)
        try:
            with Request(self._measured) as request:
                columns = await retry.Retries(deadline, self._is_closed).run(self._readers.use, deadline, fetch)
            for part in spool.read():
                for values in part:
                    yield Row.of(columns, values)
                await asyncio.sleep(0)  # The caller may never wait, and other tasks renew leases.
        finally:
            spool.clear()

    async def read(
        self,
        sql: str,
        params: Parameters = (),
        *,
        consistency: Consistency = "linearizable",
        deadline_seconds: float = 10,
    ) -> Rows:
        """Run one query on the leader, with retries. With `consistency="leader"`, the answer may be old."""
        deadline = self._writers.deadline(deadline_seconds)

        async def answer(connection: Connection) -> Rows:
            if consistency == "leader":
                rows = await connection.answer(query, deadline_seconds=retry.left(deadline))
            else:
                said = await self._leader_check.run(connection, query, deadline, deadline_seconds)
                if isinstance(said, errors.Refused):
                    raise said
                rows = said.returned
            request.answered()
            if query.statement.changes_setting:
                connection.close()
            return rows

        async def attempt() -> Rows:
            request.attempt()
            return await self._readers.use(deadline, answer)

        with Request(self._measured) as request:
            query = Query(sql, params)
            try:
                return await retry.Retries(deadline, self._is_closed).run(attempt)
            except errors.Refused as error:
                await self._name_patch(error)
                raise

    async def _name_patch(self, error: errors.Refused) -> None:
        """If a postponed schema patch has run by now, it may have caused `error`: raise a Refused that names it."""
        if not self.waiting_patches or error.code != errors.ERROR:
            return
        number, name = next(iter(self.waiting_patches.items()))
        try:
            ran = await self.read("SELECT 1 FROM schema_patch WHERE number = ? AND name = ?", (number, name))
        except errors.DbAccessorError:
            return
        if ran.rows:
            raise errors.Refused(
                f"{error}; schema patch {name} was applied after this program started: call create_database again and"
                " use the new tables",
                code=error.code,
            ) from error

    def watch(self, table: str, *, after: str | None = None, deadline_seconds: float = 60) -> Watch:
        """Return the changes to a table from now on, or from behind the position `after`.

        Waiting for a change has no deadline. `deadline_seconds` is how long the cluster may be without a leader.
        """
        return Watch(self, table, after, deadline_seconds)

    def group_commit(self, batch: Batch) -> GroupCommit:
        """Return a committer that combines many small writes in one transaction (`batch_writer`)."""
        connections = pool.Pool(self._connector, self.name, 1, "batches", self._gate, self._budget)
        connections.measured = self._measured
        self._committers.append(GroupCommit(connections, self._leader_check, batch))
        return self._committers[-1]

    def close(self) -> None:
        """Close each GroupCommit and the idle connections. Transactions that are running can still finish."""
        for committer in self._committers:
            committer.close()
        self._writers.close()
        self._readers.close()
        if self._owns_leader_check:
            self._leader_check.close()

    def _is_closed(self) -> bool:
        return self._writers.closed
