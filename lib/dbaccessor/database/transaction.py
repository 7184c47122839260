"""Flow 1, hop 7: one transaction, from the statement after BEGIN to COMMIT or ROLLBACK.

Before COMMIT, other voters confirm that the node still leads (`dbaccessor.database.confirm`). Otherwise the transaction
may have read old data from a leader that was paused and replaced. Writers need this too: a COMMIT that changes no page
succeeds without a quorum.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from dbaccessor import errors
from dbaccessor.database import confirm, retry
from dbaccessor.dqlite import statements
from dbaccessor.dqlite.connection import Connection
from dbaccessor.dqlite.results import Result, Rows
from dbaccessor.dqlite.wire import Parameters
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
_PULSE_SECONDS = 0.2
# If the event loop was blocked for longer than this, the leader may have missed heartbeats and ended the transaction.
_PAUSE_SECONDS = 2 * _PULSE_SECONDS


class Transaction:
    """Runs the statements of one transaction's block. Valid until the block ends.

    The first error from a node ends the transaction: SQLite may have rolled back by itself, and a later statement would
    then run outside any transaction. If a statement is Refused before it is sent, the transaction can go on.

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
        self._still_seconds = 0.0  # The longest time for which the event loop was blocked.
        self._loop = asyncio.get_running_loop()
        self._writer.beat()
        self._set_timer()

    async def execute(self, sql: str, params: Parameters = ()) -> Result:
        """Run one statement that returns no rows."""
        statement = self._check(sql, params, statements.Kind.WRITE)
        if self._read_only:
            raise errors.Refused(f"{statement.verb} is not possible in a read-only transaction")
        async with self._statement():
            self._wrote = True
            return await self._connection.execute(sql, params, deadline_seconds=self._left())

    async def query(self, sql: str, params: Parameters = ()) -> Rows:
        """Run one statement that only reads. It sees what this transaction has written."""
        self._check(sql, params, statements.Kind.READ)
        async with self._statement():
            return await self._connection.query(sql, params, deadline_seconds=self._left())

    def _check(self, sql: str, params: Parameters, kind: statements.Kind) -> statements.Statement:
        if self._over:
            raise errors.Refused("the transaction is over")
        if self._late:
            raise errors.NotReady(_TOO_LATE)
        if self._failure is not None:
            raise errors.Refused(f"the transaction has failed already: {self._failure}", code=self._failure.code)
        statement = statements.check(sql, params)
        if statement.kind is statements.Kind.CONTROL:
            raise errors.Refused(f"{statement.verb} is not allowed inside a transaction; leave the block to end it")
        if statement.kind is not kind:
            other = "query" if kind is statements.Kind.WRITE else "execute"
            raise errors.Refused(f"run {statement.verb} with {other}()")
        if statement.verb == "VACUUM":
            raise errors.Refused("VACUUM is not possible in a transaction, and not needed: free pages are used again")
        return statement

    @contextlib.asynccontextmanager
    async def _statement(self) -> AsyncIterator[None]:
        self._asked = True
        try:
            yield
        except errors.Refused as error:
            self._failure = error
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
        self._timer = self._loop.call_at(min(self._loop.time() + _PULSE_SECONDS, self._deadline), self._pulse)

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
