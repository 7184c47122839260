"""Runs transactions and reads on the leader, for one namespace (a Dqlite database).

Any controller can run a transaction, because this module finds the leader. An attempt that is known to have changed
nothing is retried until the deadline (`dbaccessor.client.retry`). If no leader reports the outcome of a write in time,
the call raises Indefinite. Without a leader or a quorum, every call raises NotReady at its deadline.

Reads are linearizable: each returned value was current at some moment after the call began. Other voters confirm each
read (`dbaccessor.client.aio.leader_check`). `consistency="leader"` skips this confirmation and saves one round of
requests, but a leader that was paused and deposed then returns stale data until it notices the new leader.

Each Database has its own connections and queues, so a stuck database does not block the others.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Final, Literal

from dbaccessor import errors
from dbaccessor.client import last_write, retry
from dbaccessor.client.aio import pool, tombstones
from dbaccessor.client.aio.backlog import Backlog, Write
from dbaccessor.client.aio.batch_writer import Batch, GroupCommit
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.pool import ConnectionBudget
from dbaccessor.client.aio.shared_write import SharedWrite
from dbaccessor.client.aio.task_counters import Counters
from dbaccessor.client.aio.transaction import PoolRoute, Transaction
from dbaccessor.client.aio.watch import Watch
from dbaccessor.client.aio.write_order import Turn, WriteOrder
from dbaccessor.client.connectors import Connector, OutsideConnector
from dbaccessor.client.core import vacuum
from dbaccessor.client.core.concurrent import ConcurrentTransaction
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.instruments import Namespace, RequestMetrics
from dbaccessor.client.transaction_state import MAX_CONFLICTS
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.connection import Connection, Query
from dbaccessor.dqlite.protocol.large_result import Spool
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.network import local_writers
from dbaccessor.sql import statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Row, Rows

__all__ = ["Connector", "Consistency", "Database", "Transaction"]

CONTROLLER: Final = "controller"

Consistency = Literal["linearizable", "leader"]

# The sizes of the connection pools. Dqlite allows only one writer at a time. More readers would not be faster, because
# the leader answers all of them in one thread.
_WRITERS = 1
_READERS = 8
_CONCURRENT_WRITERS = 16
# How much of a streamed result is kept in memory.
_STREAM_MEMORY_BYTES = 1 << 20
# After a write that could not join a shared commit, even two pending writes are grouped for this long. They are
# probably of the same kind, and each would need its own transaction too.
_UNSHARED_SECONDS = 1.0


async def allow_unlisted(deadline: float) -> None:
    """A gate that opens a database without checking that it has been created."""


class Database:
    """One Dqlite database (a namespace). Reads run concurrently, and by default writes one at a time.

    The databases of a process share a `confirmer`; if none is given, this database creates its own. `gate` is called
    before a connection is opened (see `dbaccessor.client.aio.pool`). Databases that share a `budget` have a combined
    connection limit. With an `OutsideConnector`, the default gate raises NoDatabase unless the database exists.
    """

    def __init__(
        self,
        connector: Connector,
        name: str,
        confirmer: AsyncLeaderCheck | None = None,
        gate: pool.Gate | None = None,
        budget: ConnectionBudget | None = None,
    ) -> None:
        if gate is None and isinstance(connector, OutsideConnector) and name != CONTROLLER:
            gate = functools.partial(self._require_listed, connector)
        self.name = name
        self._leader_check = AsyncLeaderCheck(connector) if confirmer is None else confirmer
        self._owns_leader_check = confirmer is None
        self._writers = pool.Pool(connector, name, _WRITERS, "transactions", gate, budget)
        self._readers = pool.Pool(connector, name, _READERS, "reads", gate, budget, read_only=True)
        self._concurrent = pool.Pool(connector, name, _CONCURRENT_WRITERS, "concurrent transactions", gate, budget)
        self._connector = connector
        self._gate = gate
        self._budget = budget
        self._committers: list[GroupCommit] = []
        self._order = WriteOrder(self._writers, Backlog(lambda deadline: self._route(False, deadline)), name)
        self._measured = self._writers.measured
        self.waiting_patches: dict[int, str] = {}
        """The schema patches that were deferred when this program called `create_database`, as names by number."""

    async def __aenter__(self) -> Database:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def _require_listed(self, connector: OutsideConnector, deadline: float) -> None:
        """Raise NoDatabase unless the database exists. Otherwise, opening it would create an unlisted one."""
        if connector.is_application:  # It cannot read the list, and the leader only lets it open its own database.
            return
        sql = "SELECT count(*) FROM namespace_list WHERE namespace = ?"
        try:
            async with Database(connector, CONTROLLER, self._leader_check) as controller:
                if not await controller.scalar(sql, (self.name,), deadline_seconds=retry.left(deadline)):
                    explain = functools.partial(tombstones.explain_absence, name=self.name)
                    raise await controller.run(explain, read_only=True, deadline_seconds=retry.left(deadline))
        except errors.Refused as error:
            if "no such table" not in str(error):
                raise
            raise errors.NotReady(f"the cluster is still starting: {error}") from error

    def measure(self, namespace: Namespace) -> Database:
        """Export this database's metrics through the counters in `namespace`. Return the database."""
        self._measured = self._writers.measured = self._readers.measured = self._concurrent.measured = namespace
        return self

    @contextlib.asynccontextmanager
    async def transaction(
        self, *, read_only: bool = False, concurrent: bool = False, deadline_seconds: float = 10
    ) -> AsyncIterator[Transaction]:
        """Run the block as one transaction on the leader. Commit when the block ends, and roll back when it raises.

        After a leader change, the statements are replayed, and the block continues if their results are the same.

        BEGIN is retried until the deadline. If the block is still running at the deadline, the transaction is rolled
        back immediately, and the next statement or the end of the block raises NotReady.

        Reads are confirmed only when the block ends without an error. Until then they may be stale, so do not act on
        them. With `read_only`, all statements see the same snapshot, and the block does not delay writers. With
        `concurrent`, it writes without holding the write lock, as after BEGIN CONCURRENT. Raises

        - NotReady or NotLeader if nothing was done, as after a conflict, or if the reads could not be confirmed;
        - Indefinite if COMMIT got no response, and no leader reports its outcome by the deadline;
        - Refused if a statement failed.
        """
        deadline = self._writers.deadline(deadline_seconds)
        with RequestMetrics(self._measured, self._connector) as request:
            try:
                replayable, route = self._make_transaction(deadline, read_only, True, concurrent=concurrent)
                async with self._transact(replayable, route, request) as transaction:
                    yield transaction
            except errors.Refused as error:
                await self._raise_if_patched(error)
                raise

    def _route(self, read_only: bool, deadline: float) -> PoolRoute:
        if read_only:
            return PoolRoute(self._readers, self._leader_check, deadline, lambda: "")
        return PoolRoute(self._writers, self._leader_check, deadline, lambda: self._connector.own_name)

    def _make_transaction(
        self, deadline: float, read_only: bool, foreign_keys: bool, *, concurrent: bool
    ) -> tuple[ReplayableTransaction[Connection], PoolRoute]:
        if concurrent and not read_only:
            route = PoolRoute(self._concurrent, self._leader_check, deadline, lambda: self._connector.own_name)
            return ConcurrentTransaction(route, replays=True, foreign_keys=foreign_keys), route
        route = self._route(read_only, deadline)
        return ReplayableTransaction(route, replays=True, read_only=read_only, foreign_keys=foreign_keys), route

    @contextlib.asynccontextmanager
    async def _transact(
        self,
        replayable: ReplayableTransaction[Connection],
        route: PoolRoute,
        request: RequestMetrics,
        *,
        has_turn: bool = False,
    ) -> AsyncIterator[Transaction]:
        """Make one attempt at a transaction: wait for its turn, begin, run the block, and commit."""
        read_only = replayable.read_only

        async def begin() -> None:
            request.attempt()
            await replayable.begin(route.deadline)
            request.answered()

        async with contextlib.AsyncExitStack() as stack:
            if route.pool is not self._writers:
                await route.pool.enter(route.deadline)
                stack.callback(route.pool.leave)
            elif not has_turn:
                await stack.enter_async_context(self._order.transaction(route.deadline))
            if not (read_only or has_turn):
                stack.callback(last_write.note)
            with local_writers.writing() as route.writer:
                await retry.Retries(route.deadline, self._is_closed).run(begin)
                transaction = Transaction(replayable, route, read_only=read_only, foreign_keys=replayable.foreign_keys)
                try:
                    await route.writer.open(self._connector.own_name, route.deadline, read_only=read_only)
                    yield transaction
                    await transaction.commit()
                except BaseException as error:
                    await transaction.roll_back(error)
                    raise
                finally:
                    transaction.end()

    async def run[T](
        self,
        fn: Callable[[Transaction], Awaitable[T]],
        *,
        read_only: bool = False,
        concurrent: bool = False,
        foreign_keys: bool = True,
        deadline_seconds: float = 10,
    ) -> T:
        """Run `fn` in a transaction, and return its result once the transaction is committed and confirmed.

        If an attempt is known to have changed nothing, the whole transaction is retried. `fn` may therefore be called
        several times, and must have no side effects outside its transaction. Indefinite is never retried.

        With `concurrent`, the transaction runs without the write lock, until it has had a few conflicts.

        With `foreign_keys=False`, SQLite does not enforce foreign keys, and deleting a row leaves the rows that
        reference it untouched. This lets you drop and recreate a table that other tables reference. All references are
        checked before COMMIT, and Refused is raised if one points to a missing row.
        """
        deadline = self._writers.deadline(deadline_seconds)
        with RequestMetrics(self._measured, self._connector) as request:
            return await self._run(fn, request, deadline, read_only, foreign_keys, concurrent=concurrent)

    async def _run[T](
        self,
        fn: Callable[[Transaction], Awaitable[T]],
        request: RequestMetrics,
        deadline: float,
        read_only: bool = False,
        foreign_keys: bool = True,
        *,
        has_turn: bool = False,
        concurrent: bool = False,
    ) -> T:
        replayable, route = self._make_transaction(deadline, read_only, foreign_keys, concurrent=concurrent)
        conflicts = 0

        async def attempt() -> T:
            nonlocal replayable, route, conflicts
            replayable.replays = False
            try:
                async with self._transact(replayable, route, request, has_turn=has_turn) as transaction:
                    return await fn(transaction)
            except errors.NotReady as error:
                if concurrent and error.code == errors.BUSY_SNAPSHOT and (conflicts := conflicts + 1) == MAX_CONFLICTS:
                    replayable, route = self._make_transaction(deadline, read_only, foreign_keys, concurrent=False)
                raise

        try:
            return await retry.Retries(deadline, lambda: self._is_closed() or replayable.retries_exhausted).run(attempt)
        except errors.Refused as error:
            await self._raise_if_patched(error)
            raise

    async def execute(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 10) -> Result:
        """Run and commit one write statement. Calls that are waiting at the same time share a commit."""
        deadline = self._writers.deadline(deadline_seconds)
        with RequestMetrics(self._measured, self._connector) as request:
            statement = statements.read(sql)
            Counters().check(statement)
            if statement.temporary:
                raise errors.Refused(
                    f"this {statement.verb} statement would have no effect, because its result lasts only until its"
                    " transaction ends: run it in the transaction that needs it"
                )
            if statement.verb == "VACUUM":
                statement.bind(params)
                return await self._vacuum(request, deadline)
            if not statement.counts_rows:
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
            return Counters().note(statement, result)

    async def _vacuum(self, request: RequestMetrics, deadline: float) -> Result:
        route = self._route(False, deadline)
        async with self._order.transaction(deadline):
            request.attempt()
            await route.retries().run(vacuum.attempt, route, self.name, deadline)
        request.answered()
        return Result(None, 0)

    async def _take_outcome(self, write: Write, request: RequestMetrics) -> Result:
        """Return the result that a group has set for the write, or raise its error."""
        assert write.outcome is not None
        request.attempt()
        if isinstance(write.outcome, errors.Refused):
            await self._raise_if_patched(write.outcome)
        if isinstance(write.outcome, errors.DbAccessorError):
            raise write.outcome
        request.answered()
        return write.outcome

    async def _commit_in_turn(
        self, write: Write, turn: Turn, request: RequestMetrics, run: Callable[[Transaction], Awaitable[Result]]
    ) -> Result:
        """Commit the write in one round trip, or else `run` it in a transaction."""
        with SharedWrite(write.call, self._route(False, write.deadline), self._order, turn, request) as shared_write:
            if (result := await shared_write.commit()) is not None:
                return result
            result = await self._run(run, request, write.deadline, has_turn=True)
        self._order.window.narrow(_UNSHARED_SECONDS)
        return result

    async def executemany(self, sql: str, many: Iterable[Parameters], *, deadline_seconds: float = 10) -> Result:
        """Run one statement once for each set of values, all in one transaction."""
        parameter_sets = list(many)  # A retry iterates over them again.
        return await self.run(lambda tx: tx.executemany(sql, parameter_sets), deadline_seconds=deadline_seconds)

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
        """Yield the rows of a query of any size. They are buffered in a temporary file until all have arrived.

        The time that you spend consuming the rows does not count towards the deadline.
        """
        deadline = self._writers.deadline(deadline_seconds)
        query = Query(sql, params)
        Counters().check(query.statement)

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
            with RequestMetrics(self._measured, self._connector) as request:
                columns = await retry.Retries(deadline, self._is_closed).run(self._readers.use, deadline, fetch)
            for part in spool.read():
                for values in part:
                    yield Row.of(columns, values)
                await asyncio.sleep(0)  # The caller may never await anything, and other tasks need to renew leases.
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
        """Run one query on the leader, with retries. With `consistency="leader"`, the result may be stale."""
        deadline = self._writers.deadline(deadline_seconds)

        async def run_query(connection: Connection) -> Rows:
            if consistency == "leader":
                rows = await connection.answer(query, deadline_seconds=retry.left(deadline))
            else:
                outcome = await self._leader_check.run(connection, query, deadline, deadline_seconds)
                if isinstance(outcome, errors.Refused):
                    raise outcome
                rows = outcome.returned
            request.answered()
            if query.statement.changes_setting:
                connection.close()
            return rows

        async def attempt() -> Rows:
            request.attempt()
            return await self._readers.use(deadline, run_query)

        with RequestMetrics(self._measured, self._connector) as request:
            query = Query(sql, params)
            Counters().check(query.statement)
            try:
                return await retry.Retries(deadline, self._is_closed).run(attempt)
            except errors.Refused as error:
                await self._raise_if_patched(error)
                raise

    async def _raise_if_patched(self, error: errors.Refused) -> None:
        """Raise a Refused that names a deferred schema patch if it has since run, as it may have caused `error`."""
        if not self.waiting_patches or error.code != errors.ERROR:
            return
        number, name = next(iter(self.waiting_patches.items()))
        try:
            applied = await self.read("SELECT 1 FROM schema_patch WHERE number = ? AND name = ?", (number, name))
        except errors.DbAccessorError:
            return
        if applied.rows:
            raise errors.Refused(
                f"{error}; schema patch {name} was applied after this program started: call create_database again and"
                " use the new tables",
                code=error.code,
            ) from error

    def watch(self, table: str, *, after: str | None = None, deadline_seconds: float = 60) -> Watch:
        """Return an iterator over a table's changes, starting now or after the position `after`.

        Waiting for a change never times out. `deadline_seconds` limits how long the cluster may be without a leader.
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
        self._concurrent.close()
        if self._owns_leader_check:
            self._leader_check.close()

    def _is_closed(self) -> bool:
        return self._writers.closed
