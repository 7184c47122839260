"""Runs one asyncio transaction, from the statement after BEGIN to COMMIT or ROLLBACK.

Before COMMIT, other voters confirm that the node is still the leader (`dbaccessor.client.aio.leader_check`). Otherwise
the transaction could have read stale data from a leader that was paused and deposed. Writers need this too, because a
COMMIT that changes no page succeeds without a quorum. `dbaccessor.client.core` handles leader changes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.pool import Pool
from dbaccessor.client.aio.task_counters import Counters
from dbaccessor.client.core import batching
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.results import Result, Rows
from dbaccessor.dqlite.protocol.series import Script, Series, SeriesResult
from dbaccessor.network.local_writers import LocalWriter
from dbaccessor.sql import counters, statements
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind, Statement

_ROLLBACK_SECONDS = 1.0
_TOO_LATE = "nothing was committed: the transaction was rolled back at its deadline"
# An open transaction sends the leader a heartbeat at this interval. If other clients are waiting to write, the leader
# aborts a transaction that is silent for three intervals (`dbaccessor.member.proxy.revocation`).
PULSE_SECONDS = 0.2
# If the event loop was blocked for longer than this, the leader may have missed heartbeats and ended the transaction.
_PAUSE_SECONDS = 2 * PULSE_SECONDS


class PoolRoute:
    """The `core.route.Route` for one call. All waits end at `deadline`. `own_name` returns the local node's name."""

    lock_error = errors.NotReady  # Not a subclass, because controllerd sends the class name to jobs and to hactl.

    def __init__(
        self, pool: Pool, leader_check: AsyncLeaderCheck, deadline: float, own_name: Callable[[], str]
    ) -> None:
        self.pool = pool
        self.leader_check = leader_check
        self.deadline = deadline
        self.writer = LocalWriter()
        self.own_name = own_name

    def wait_deadline(self) -> float:
        return self.deadline

    def statement_deadline(self) -> float:
        return self.deadline

    def retries(self) -> retry.Retries:
        return retry.Retries(self.deadline, lambda: self.pool.closed, errors.LATER)

    async def acquire(self, deadline: float) -> Connection:
        return await self.pool.acquire(deadline)

    def keep_alive(self, connection: Connection) -> None:
        self.writer.beat()
        if connection.name == self.own_name():
            self.writer.descriptor = connection.descriptor

    def release(self, connection: Connection) -> None:
        self.writer.descriptor = None
        self.pool.release(connection)


class Transaction:
    """Runs the statements in a transaction block. Valid until the block ends.

    The transaction can continue after a statement raises Refused, unless SQLite has rolled it back (OR ROLLBACK). In
    that case, or after any other error, all later statements and the commit fail.

    `Database` creates this object after BEGIN. Only `Database` calls `commit` or `roll_back`, and then `end`.
    """

    def __init__(
        self,
        work: ReplayableTransaction[Connection],
        route: PoolRoute,
        *,
        read_only: bool = False,
        foreign_keys: bool = True,
    ) -> None:
        self._counters = Counters()
        self._work = work
        self._leader_check = route.leader_check
        self._deadline = route.deadline
        self._writer = route.writer
        self._read_only = read_only
        self._foreign_keys = foreign_keys
        self._failure: errors.DbAccessorError | None = None
        self._has_ended = False
        self._is_expired = False
        self._has_sent = False  # If a statement was sent, the voters must confirm its result.
        # No statement may be sent between another one's error and the check that the transaction still exists.
        self._lock = asyncio.Lock()
        self._blocked_seconds = 0.0  # The longest time for which the event loop was blocked.
        self._loop = asyncio.get_running_loop()
        self._writer.beat()
        self._set_timer()

    async def execute(self, sql: str, params: Parameters = ()) -> Result:
        """Run one write or savepoint statement."""
        return await self._execute(sql, params, wants_own_rowid=True)

    async def _execute(self, sql: str, params: Parameters, *, wants_own_rowid: bool) -> Result:
        """Run one statement. With `wants_own_rowid`, an upsert costs an extra query."""
        async with self._lock:
            statement = self._check(sql, params)
            if statement.is_upsert:
                statement = statement.with_own_rowid if wants_own_rowid else statement.with_rowid
            if statement.kind is Kind.READ:
                raise errors.Refused(f"run {statement.verb} with query()")
            if self._read_only and statement.kind is Kind.WRITE:
                raise errors.Refused(f"{statement.verb} is not possible in a read-only transaction")
            return await self._run(Call(statement, statement.bind(params)))

    async def _run(self, call: Call) -> Result:
        async with self._statement():
            if not self._read_only:  # Nothing ever writes on a reader's connection.
                for preparation in self._counters.calls_before(call.statement):
                    await self._work.run(preparation)
            outcome = await self._work.run(call)
        if isinstance(outcome, errors.Refused):
            raise outcome
        return self._counters.note(call.statement, outcome)

    def replay_if_lost(self) -> None:
        """Replay the statements after any later leader change, as in a block, because `fn` cannot be called again."""
        self._work.replays = True

    async def executemany(self, sql: str, many: Iterable[Parameters]) -> Result:
        """Run one statement once for each set of values. The result has the sum of the affected rows."""
        statement = statements.read(sql)
        if statement.returning:
            raise errors.Refused("executemany() cannot return rows: use execute() for a statement with RETURNING")
        # After an error, a program may keep using its iterator, and would miss the rows that a batch had consumed.
        if self._read_only or not (isinstance(many, list | tuple) and batching.can_batch(statement)):
            counts = [(await self._execute(sql, params, wants_own_rowid=False)).rows_affected for params in many]
            return Result(None, sum(counts))
        statement = statement.with_rowid if statement.is_upsert else statement

        async def run_alone(row: batching.Row) -> Result:
            return await self._execute(sql, statement.as_given(row), wants_own_rowid=False)

        batch = batching.Rows(BatchTarget(self), statement, run_alone)
        for params in many:
            try:
                row = statement.bind(params)
            except Exception:
                await batch.flush()  # The earlier rows are kept, and their error comes first.
                raise
            while not batch.try_add(row):
                await batch.flush()
        await batch.flush()
        return Result(None, batch.rows_affected)

    async def executescript(self, script: str) -> None:
        """Run several statements up to the first error, and discard their rows. BEGIN and COMMIT may enclose them."""
        await _ScriptRun(self).run(script)

    async def query(self, sql: str, params: Parameters = ()) -> Rows:
        """Run a query, or a write with RETURNING. It sees what this transaction has written."""
        if statements.read(sql).returning:
            return (await self.execute(sql, params)).returned
        async with self._lock:
            statement = self._check(sql, params)
            if statement.kind is not Kind.READ:
                raise errors.Refused(f"run {statement.verb} with execute()")
            return (await self._run(Call(statement, statement.bind(params)))).returned

    async def confirm(self) -> None:
        """Confirm now that the node is the leader, so that the caller can act on what it reads in this transaction."""
        async with self._lock, self._statement():
            await self._work.run_with_replay(self._leader_check.confirm_read, deadline=self._deadline)

    @contextlib.asynccontextmanager
    async def savepoint(self) -> AsyncIterator[None]:
        """Roll back the block's writes if it raises. The transaction can then continue. Blocks may be nested."""
        await self.execute("SAVEPOINT block")
        try:
            yield
        except BaseException:
            with contextlib.suppress(errors.DbAccessorError):  # If this fails, the whole transaction has failed.
                await self._undo_block()
            raise
        await self.execute("RELEASE block")

    async def _undo_block(self) -> None:
        if self._failure is not None:
            return  # Nothing can be committed. Closing the connection would turn Refused into NotReady, and a retry.
        try:
            await self.execute("ROLLBACK TO block")
        except BaseException:
            self._close()  # What the block wrote must not be committed.
            raise
        await self.execute("RELEASE block")

    def _check_alive(self) -> None:
        if self._has_ended:
            raise errors.Refused("the transaction has already ended")
        if self._is_expired:
            raise errors.NotReady(_TOO_LATE)
        if self._failure is not None:
            raise errors.Refused(f"the transaction has failed already: {self._failure}", code=self._failure.code)

    def _check(self, sql: str, params: Parameters) -> Statement:
        self._check_alive()
        statement = statements.check(sql, params)
        if statement.kind is Kind.CONTROL:
            raise errors.Refused(f"{statement.verb} is not allowed inside a transaction; leave the block to end it")
        if statement.verb == "VACUUM":
            raise errors.Refused(f"{statements.VACUUM_IN_TRANSACTION}: pass it to Database.execute", code=errors.ERROR)
        self._counters.check(statement)
        return statement

    @contextlib.asynccontextmanager
    async def _statement(self) -> AsyncIterator[None]:
        self._has_sent = True
        self._beat()
        try:
            yield
        except errors.Refused as error:
            self._failure = error
            raise
        except asyncio.CancelledError:
            self._close()  # The statement may have run, but it is not in the journal.
            raise
        except errors.DbAccessorError as error:
            self._close()
            # Nothing was committed: when a connection closes, the node rolls back its open transaction.
            self._failure = before_commit(error, self._blocked_seconds)
            if self._is_expired:
                raise errors.NotReady(_TOO_LATE) from error
            if self._failure is error:
                raise
            raise self._failure from error

    def _close(self) -> None:
        """Abort the transaction, and prevent a replay."""
        self._work.replays = False
        if self._work.connection is not None:
            self._work.connection.close()

    def _left(self) -> float:
        return retry.left(self._deadline)

    def _set_timer(self) -> None:
        self._timer = self._loop.call_at(min(self._loop.time() + PULSE_SECONDS, self._deadline), self._pulse)

    def _pulse(self) -> None:
        """Send the leader a heartbeat. At the deadline, end the transaction instead, as it blocks other writers."""
        if self._left() > 0:
            self._beat()
            connection = self._work.connection
            if connection is not None:
                connection.slow_log.check()
            if connection is not None and not connection.waiting:  # A pending request already serves as a heartbeat.
                self._heartbeat = self._loop.create_task(self._send_heartbeat(connection))
            self._set_timer()
        elif not self._has_ended:
            self._is_expired = True
            self._close()

    async def _send_heartbeat(self, connection: Connection) -> None:
        with contextlib.suppress(errors.DbAccessorError):
            await connection.leader(deadline_seconds=self._left())

    def _beat(self) -> None:
        if self._work.connection is not None:
            self._blocked_seconds = max(self._blocked_seconds, self._writer.beat())
        if self._blocked_seconds > _PAUSE_SECONDS:
            self._work.replays = False  # The error must tell the program that it blocks other writers.

    async def commit(self) -> None:
        """Confirm what the transaction has read, if anything, and commit."""
        async with self._lock:
            self._has_ended = True
        if self._is_expired or self._left() <= 0:
            raise errors.NotReady(_TOO_LATE)
        if self._failure is not None:
            kind = type(self._failure) if isinstance(self._failure, errors.Refused) else errors.NotReady
            raise kind(f"nothing was committed: {self._failure}", code=self._failure.code)
        self._beat()
        if self._blocked_seconds > _PAUSE_SECONDS:
            # The leader may have closed the connection during the pause. Check first, so that the caller gets NotReady
            # and can retry. A failed COMMIT would raise Indefinite.
            async with self._statement():
                await self._work.run_with_replay(
                    lambda connection: connection.still_leads(deadline_seconds=self._left())
                )
        if not self._foreign_keys:
            await self._work.run_with_replay(lambda connection: check_references(connection.query))
        if self._has_sent and not self._work.confirms_at_commit:
            await self._work.run_with_replay(self._leader_check.confirm, deadline=self._deadline)
        await self._work.commit()

    async def roll_back(self, error: BaseException) -> None:
        """Roll the transaction back, because the block or `commit` has raised `error`.

        The block may have raised `error` because it read stale data from a deposed leader, so confirm the reads first,
        and raise NotReady instead if that fails. If ROLLBACK succeeds, the connection stays open.
        """
        self._has_ended = True
        if (connection := self._work.connection) is None:
            return
        if isinstance(error, asyncio.CancelledError):
            self._close()  # The node then rolls back automatically, and the cancelled caller need not wait.
            return
        may_be_stale = isinstance(error, Exception) and not isinstance(
            error, (errors.NotReady, errors.NotLeader, errors.Indefinite)
        )
        if isinstance(error, errors.Refused) and error.code in (errors.READER_ENDED, *errors.INCONSISTENT):
            may_be_stale = False  # Caused by the library, not by stale data, so a retry would not help.
        try:
            if self._has_sent and may_be_stale:
                await self._leader_check.confirm_read(connection, deadline=self._deadline)
        except (errors.NotReady, errors.NotLeader) as confirm_error:
            raise errors.NotReady(
                f"nothing was committed; the transaction's reads could not be confirmed: {confirm_error}",
                code=confirm_error.code,
            ) from error
        finally:
            if connection.usable:
                try:
                    seconds = min(_ROLLBACK_SECONDS, max(0.05, self._left()))
                    await connection.execute("ROLLBACK", deadline_seconds=seconds)
                except errors.DbAccessorError:
                    self._close()

    def end(self) -> None:
        """Stop the timer. `Database` calls this when the connection can go to the next user."""
        self._has_ended = True
        self._timer.cancel()
        self._work.release(close=not self._foreign_keys)


class BatchTarget:
    """The `batching.Target` for a transaction."""

    def __init__(self, transaction: Transaction) -> None:
        self._transaction = transaction

    def accepts_series(self, step_count: int) -> bool:
        return not self._transaction._read_only and self._transaction._work.accepts_series(step_count)

    async def run_series(self, series: Series) -> SeriesResult:
        transaction = self._transaction
        async with transaction._lock:
            transaction._check_alive()
            async with transaction._statement():
                result = await transaction._work.run_series(series)
            if result.ends_transaction:
                transaction._failure = result.error
            elif result.counts:
                transaction._counters.note(series.statement, result)
        return result


class _ScriptRun:
    """Runs one script in a transaction, without the BEGIN and COMMIT around it."""

    def __init__(self, transaction: Transaction) -> None:
        self._transaction = transaction
        self._count = 0
        # This BEGIN or COMMIT has been skipped. The transaction refuses it unless it turns out to enclose the script.
        self._begin: str | None = None
        self._commit: str | None = None

    async def run(self, script: str) -> None:
        await batching.run_script(BatchTarget(self._transaction), script, self._make_series, self._run, self._note)
        if self._begin is not None and self._commit is None:
            await self._transaction.execute(self._begin)

    def _make_series(self, text: str) -> Script:
        reserved = batching.reserve(text, map(str.lower, counters.UNSET_REASONS))
        return Script(text, reserved, self._transaction._counters.rowid)

    def _note(self, row_counts: Sequence[int]) -> None:
        self._count += len(row_counts)

    async def _run(self, sql: str) -> bool:
        self._count += 1
        try:
            statement = statements.check(sql)
        except errors.Refused as error:
            raise errors.Refused(f"statement {self._count}: {error}") from error
        if self._commit is not None:
            await self._transaction.execute(self._commit)
        elif statement.verb == "BEGIN" and self._count == 1:
            self._begin = sql
        elif statement.verb in ("COMMIT", "END") and self._begin is not None:
            self._commit = sql
        else:
            await (self._transaction.query if statement.kind is Kind.READ else self._transaction.execute)(sql)
        return statement.counts_rows


async def check_references(query: Callable[[str], Awaitable[Rows]]) -> None:
    """Raise Refused if a row references a missing row. SQLite does not check this while foreign keys are off."""
    violations = await query("PRAGMA foreign_key_check")
    if violations.rows:
        problems = sorted({f"rows in {row[0]!s} reference missing rows in {row[2]!s}" for row in violations.rows})
        raise errors.Refused(f"nothing was committed: {', and '.join(problems)}")


def before_commit(error: errors.DbAccessorError, still_seconds: float = 0) -> errors.DbAccessorError:
    """Return the error to raise for a failure before COMMIT. `still_seconds` is how long the event loop was blocked."""
    if still_seconds > _PAUSE_SECONDS:
        return errors.NotReady(
            f"nothing was committed: {error}; this process's event loop was blocked for {still_seconds:.1f} s, so the"
            " leader may have aborted the transaction: move long-running work to asyncio.to_thread",
            code=error.code,
        )
    if isinstance(error, errors.Indefinite):
        return errors.NotReady(f"nothing was committed: {error}", code=error.code)
    return error
