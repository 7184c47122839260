"""One transaction, from the statement after BEGIN to COMMIT or ROLLBACK.

Before COMMIT, other voters confirm that the node still leads (`dbaccessor.database.confirm`). Otherwise the transaction
may have read old data from a leader that was paused and replaced. Writers need this too: a COMMIT that changes no page
succeeds without a quorum.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from dbaccessor import errors
from dbaccessor.database import confirm, retry
from dbaccessor.dqlite import statements
from dbaccessor.dqlite.connection import Connection
from dbaccessor.dqlite.parameters import Parameters
from dbaccessor.dqlite.results import Result, Rows
from dbaccessor.dqlite.statements import Kind
from dbaccessor.network.ownwriters import OwnWriter

_ROLLBACK_SECONDS = 1.0
# A COMMIT takes milliseconds. If it took this long and leadership was lost, the transaction may have been too large.
_SLOW_COMMIT_SECONDS = 0.2
_TOO_LARGE = (
    "if the transaction changed many megabytes, they did not reach the other members within 15 times"
    " network-latency-ms: write less at a time, or raise that option"
)
_TOO_LATE = "nothing was committed: the transaction was rolled back at its deadline"
# An open transaction sends the leader a heartbeat at this interval. If other clients wait to write, the leader ends a
# transaction that sends nothing for three such intervals (`dbaccessor.network.revocation`).
PULSE_SECONDS = 0.2
# If the event loop was blocked for longer than this, the leader may have missed heartbeats and ended the transaction.
_PAUSE_SECONDS = 2 * PULSE_SECONDS


class Transaction:
    """Runs the statements of one transaction's block. Valid until the block ends.

    After a statement is Refused, the transaction can go on, unless SQLite has rolled it back (OR ROLLBACK). After that,
    or after any other error, every statement fails, and so does the commit.

    `Database` creates this object after BEGIN. Only `Database` calls `commit` or `roll_back`, and then `end`.
    """

    def __init__(
        self,
        connection: Connection,
        confirmer: confirm.Confirmer,
        deadline: float,
        writer: OwnWriter,
        *,
        read_only: bool = False,
        foreign_keys: bool = True,
    ) -> None:
        self._connection = connection
        self._confirmer = confirmer
        self._deadline = deadline
        self._writer = writer
        self._read_only = read_only
        self._foreign_keys = foreign_keys
        self._failure: errors.DbAccessorError | None = None
        self._over = False
        self._late = False
        self._asked = False  # Whether a statement was sent. If so, its result must be confirmed by the voters.
        self._wrote = False  # Whether a statement was sent that may have changed something.
        self._temporary = False  # Whether the connection may have temporary tables.
        # No statement may be sent between another one's error and the check that the transaction still exists.
        self._turn = asyncio.Lock()
        self._still_seconds = 0.0  # The longest time for which the event loop was blocked.
        self._loop = asyncio.get_running_loop()
        self._writer.beat()
        self._set_timer()

    async def execute(self, sql: str, params: Parameters = ()) -> Result:
        """Run one statement that writes, or a savepoint's statement."""
        async with self._turn:
            statement = self._check(sql, params)
            if statement.kind is Kind.READ:
                raise errors.Refused(f"run {statement.verb} with query()")
            if self._read_only and statement.kind is Kind.WRITE:
                raise errors.Refused(f"{statement.verb} is not possible in a read-only transaction")
            run = self._connection.execute_returning if statement.returning else self._connection.execute
            async with self._statement():
                self._wrote |= statement.kind is Kind.WRITE
                self._temporary |= statement.temporary
                return await run(sql, params, deadline_seconds=self._left())

    async def executemany(self, sql: str, many: Iterable[Parameters]) -> Result:
        """Run one statement once for each set of values. The result has the sum of the affected rows."""
        if statements.read(sql).returning:
            raise errors.Refused("executemany() returns no rows: run a statement with RETURNING with execute()")
        return Result(None, sum([(await self.execute(sql, params)).rows_affected for params in many]))

    async def executescript(self, script: str) -> None:
        """Run several statements, and discard their rows. None runs unless all pass the client's checks."""
        for sql in statements.read_script(script):
            await (self.query if statements.read(sql).kind is Kind.READ else self.execute)(sql)

    async def query(self, sql: str, params: Parameters = ()) -> Rows:
        """Run a query, or a write with RETURNING. It sees what this transaction has written."""
        if statements.read(sql).returning:
            return (await self.execute(sql, params)).returned
        async with self._turn:
            statement = self._check(sql, params)
            if statement.kind is not Kind.READ:
                raise errors.Refused(f"run {statement.verb} with execute()")
            async with self._statement():
                return await self._connection.query(sql, params, deadline_seconds=self._left())

    async def confirm(self) -> None:
        """Confirm now that the node leads, so that the caller may act on what it reads in this transaction."""
        async with self._turn, self._statement():
            await self._confirmer.confirm_read(self._connection, deadline=self._deadline)

    @contextlib.asynccontextmanager
    async def savepoint(self) -> AsyncIterator[None]:
        """Take back what the block has written if it raises. The transaction can then go on. Blocks may be nested."""
        await self.execute("SAVEPOINT block")
        try:
            yield
        except BaseException:
            with contextlib.suppress(errors.DbAccessorError):  # Then the whole transaction has failed.
                await self._undo_block()
            raise
        await self.execute("RELEASE block")

    async def _undo_block(self) -> None:
        if self._failure is not None:
            return  # Nothing can be committed. Closing the connection would turn Refused into NotReady, and a retry.
        try:
            await self.execute("ROLLBACK TO block")
        except BaseException:
            self._connection.close()  # What the block wrote must not be committed.
            raise
        await self.execute("RELEASE block")

    def _check(self, sql: str, params: Parameters) -> statements.Statement:
        if self._over:
            raise errors.Refused("the transaction is over")
        if self._late:
            raise errors.NotReady(_TOO_LATE)
        if self._failure is not None:
            raise errors.Refused(f"the transaction has failed already: {self._failure}", code=self._failure.code)
        statement = statements.check(sql, params)
        if statement.kind is Kind.CONTROL:
            raise errors.Refused(f"{statement.verb} is not allowed inside a transaction; leave the block to end it")
        if statement.verb == "VACUUM":
            raise errors.Refused(statements.NO_VACUUM)
        return statement

    @contextlib.asynccontextmanager
    async def _statement(self) -> AsyncIterator[None]:
        self._asked = True
        try:
            yield
        except errors.Refused as error:
            self._failure = error
            with contextlib.suppress(errors.DbAccessorError):
                if await self._connection.is_in_transaction(deadline_seconds=self._left()):
                    self._failure = None
            raise
        except errors.DbAccessorError as error:
            if isinstance(error, errors.Indefinite):
                self._connection.close()
            # Nothing was committed: when a connection closes, the node rolls back its open transaction.
            self._failure = before_commit(error, self._still_seconds)
            if self._late:
                raise errors.NotReady(_TOO_LATE) from error
            if self._failure is error:
                raise
            raise self._failure from error

    def _left(self) -> float:
        return retry.left(self._deadline)

    def _set_timer(self) -> None:
        self._timer = self._loop.call_at(min(self._loop.time() + PULSE_SECONDS, self._deadline), self._pulse)

    def _pulse(self) -> None:
        """Send the leader a heartbeat. At the deadline, end the transaction instead, as it blocks other writers."""
        if self._left() > 0:
            self._beat()
            if not self._connection.waiting:  # A pending request already serves as a heartbeat.
                self._question = self._loop.create_task(self._ask())
            self._set_timer()
        elif not self._over:
            self._late = True
            self._connection.close()

    async def _ask(self) -> None:
        with contextlib.suppress(errors.DbAccessorError):
            await self._connection.leader(deadline_seconds=self._left())

    def _beat(self) -> None:
        self._still_seconds = max(self._still_seconds, self._writer.beat())

    async def commit(self) -> None:
        """Confirm what the transaction has read, if anything, and commit."""
        async with self._turn:
            self._over = True
        if self._late or self._left() <= 0:
            raise errors.NotReady(_TOO_LATE)
        if self._failure is not None:
            kind = type(self._failure) if isinstance(self._failure, errors.Refused) else errors.NotReady
            raise kind(f"nothing was committed: {self._failure}", code=self._failure.code)
        self._beat()
        if self._still_seconds > _PAUSE_SECONDS:
            # The leader may have closed the connection during the pause. Check first, so that the caller gets NotReady
            # and can retry. A failed COMMIT would raise Indefinite.
            async with self._statement():
                await self._connection.still_leads(deadline_seconds=self._left())
        if not self._foreign_keys:
            await check_references(self._connection.query)
        if self._asked:
            await self._confirmer.confirm(self._connection, deadline=self._deadline)
        began = self._loop.time()
        try:
            # If COMMIT succeeds, the node has led since BEGIN: a node that loses leadership closes the database.
            await self._connection.execute("COMMIT", deadline_seconds=self._left())
        except errors.Indefinite as error:
            if not self._wrote:
                raise before_commit(error) from error
            if self._loop.time() - began < _SLOW_COMMIT_SECONDS:
                raise
            raise errors.Indefinite(f"{error}; {_TOO_LARGE}", code=error.code) from error

    async def roll_back(self, error: BaseException) -> None:
        """Roll the transaction back, because the block or `commit` has raised `error`.

        The block may have raised `error` because of what it read, which may be old data from a deposed leader. So
        confirm the reads first. If that fails, raise NotReady instead. If ROLLBACK succeeds, the connection stays open.
        """
        self._over = True
        if isinstance(error, asyncio.CancelledError):
            self._connection.close()  # The node then rolls back by itself, and the cancelled caller need not wait.
            return
        may_follow = isinstance(error, Exception) and not isinstance(
            error, (errors.NotReady, errors.NotLeader, errors.Indefinite)
        )
        if isinstance(error, errors.Refused) and error.code in (errors.ROW, errors.CORRUPT_INDEX):
            may_follow = False  # The library causes it, not old data. As NotReady, it would be retried in vain.
        try:
            if self._asked and may_follow:
                await self._confirmer.confirm_read(self._connection, deadline=self._deadline)
        except (errors.NotReady, errors.NotLeader) as unconfirmed:
            raise errors.NotReady(
                f"nothing was committed; what the transaction read is not confirmed: {unconfirmed}",
                code=unconfirmed.code,
            ) from error
        finally:
            if self._connection.usable:
                try:
                    seconds = min(_ROLLBACK_SECONDS, max(0.05, self._left()))
                    await self._connection.execute("ROLLBACK", deadline_seconds=seconds)
                except errors.DbAccessorError:
                    self._connection.close()

    def end(self) -> None:
        """Stop the timer. `Database` calls this when the connection can go to the next user."""
        self._over = True
        self._timer.cancel()
        if self._temporary:
            self._connection.close()


async def check_references(query: Callable[[str], Awaitable[Rows]]) -> None:
    """Raise Refused if a row refers to a missing row. With foreign keys off, SQLite itself does not check this."""
    broken = await query("PRAGMA foreign_key_check")
    if broken.rows:
        tables = sorted({f"rows of {row[0]!s} refer to missing rows of {row[2]!s}" for row in broken.rows})
        raise errors.Refused(f"nothing was committed: {', and '.join(tables)}")


def before_commit(error: errors.DbAccessorError, still_seconds: float = 0) -> errors.DbAccessorError:
    """Return the error to raise if `error` came before COMMIT. `still_seconds`: how long the event loop was blocked."""
    if still_seconds > _PAUSE_SECONDS:
        return errors.NotReady(
            f"nothing was committed: {error}; the event loop of this process stood still for {still_seconds:.1f} s, so"
            " the leader may have ended the transaction: do long work in asyncio.to_thread",
            code=error.code,
        )
    if isinstance(error, errors.Indefinite):
        return errors.NotReady(f"nothing was committed: {error}", code=error.code)
    return error
