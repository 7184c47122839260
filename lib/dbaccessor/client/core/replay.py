"""A transaction that is replayed on the next leader if its connection is lost before it commits.

`commit` commits the open transaction. `commit_shared` commits one autocommit statement, with those of other clients.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Concatenate, Final

from dbaccessor import errors
from dbaccessor.client import stalls
from dbaccessor.client.core import journal, marking, sharing
from dbaccessor.client.core.journal import Journal, Outcome
from dbaccessor.client.core.leader_check import Poll
from dbaccessor.client.core.route import Route
from dbaccessor.client.transaction_state import TAKE_LOCK
from dbaccessor.dqlite.protocol import group, pipeline, series, wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import Series, SeriesResult
from dbaccessor.sql.marks import Anchor, Mark
from dbaccessor.sql.statements import Kind

log = logging.getLogger(__name__)

NO_LOCK: Final = "the write lock was not granted"
# A statement or a large commit may be what brought the leader down, so it is not sent to one leader after another.
MAX_LOSSES: Final = 2
_MARK_FAILS: Final = (errors.ERROR, errors.FULL, errors.CONSTRAINT | 5 << 8)  # The last is a NOT NULL constraint.
_LOST: Final = (errors.NotReady, errors.NotLeader)


class ReplayableTransaction[C: BaseConnection]:
    """A transaction on the leader: its connection, its journal and its mark. After `release`, it can `begin` again.

    Without `replays`, a lost transaction raises NotReady, and the caller reruns its own code unless `retries_exhausted`
    is set.
    """

    begins_with_lock = True  # Otherwise threads need not take turns at `begin`.

    def __init__(self, route: Route[C], *, replays: bool, read_only: bool = False, foreign_keys: bool = True) -> None:
        self.connection: C | None = None
        self.replays = replays
        self.has_skipped_mark = False  # Whether the statement in `commit_shared` changed nothing.
        self.is_concurrent = False  # Whether it is running without the write lock.
        self.first_call: Call | None = None
        """The call for `run_first`, if the next `begin` may already send it."""
        self._poll: Poll | None = None  # It confirms that call.
        self._route = route
        self._leader_check = route.leader_check
        self.read_only = read_only
        self.foreign_keys = foreign_keys
        self._journal = Journal()
        self._caller_identity: object = None
        self._wrote = False
        self._close_on_release = False
        self._must_confirm = False
        self._group_has_changed_rows = False
        self._lost_commits = 0
        self._latest_sql = ""

    @property
    def retries_exhausted(self) -> bool:
        return self._lost_commits >= MAX_LOSSES

    @property
    def has_lost_commit(self) -> bool:
        return self._lost_commits > 0

    @property
    def confirms_at_commit(self) -> bool:
        """Whether `commit` checks and confirms all that the transaction has read."""
        return False

    def accepts_series(self, step_count: int) -> bool:
        """Return whether about this many writes should now run as a series, rather than one by one."""
        return self.connection is not None and self.connection.protocol > 0

    async def begin(self, deadline: float) -> C:
        """Make one attempt to begin the transaction on the leader."""
        connection = await self._begin(deadline)
        self._journal = Journal()
        self._caller_identity = connection.caller_identity
        self._wrote = False
        return connection

    def adopt_journal(self, reads: Journal) -> None:
        """Replace the journal with the queries whose results the program has seen. Call this before the first write."""
        self._journal = reads

    async def run(self, call: Call) -> Outcome:
        """Run a statement. Return its result, or a Refused that leaves the transaction open. Any exception ends it."""
        self._record_statement_kind(call)
        outcome = await self.run_with_replay(self._run, call)
        self._journal.add(call, outcome)
        return outcome

    async def run_series(self, writes: Series) -> SeriesResult:
        """Run the leading steps, after the transaction's first write. Any exception ends the transaction."""
        self._wrote = True
        result = await self.run_with_replay(self._run_series, writes)
        if result.step_count:
            self._journal.add(writes.leading(result), result)
        return result

    async def run_group(self, calls: Sequence[Call], deadline: float) -> list[Outcome]:
        """Call `group.run`, in a transaction without `replays`. The outcomes are confirmed only by the commit."""
        self._wrote = True
        self._must_confirm = True
        outcomes = await self.run_with_replay(group.run, calls, self._leader_check.seconds_left(deadline))
        self._group_has_changed_rows |= any(isinstance(item, Result) and item.rows_affected for item in outcomes)
        return outcomes

    async def run_first(self, connection: C, call: Call, wait_seconds: float) -> Outcome:
        """Run and confirm the first statement. After a Refused, the caller must check that the transaction is open."""
        self._record_statement_kind(call)
        outcome = await self._leader_check.run(
            connection,
            call,
            self._route.statement_deadline(),
            wait_seconds,
            in_transaction=True,
            begun_round=self._poll,
        )
        self._journal.add(call, outcome)
        return outcome

    async def roll_back(self, seconds: float | None = None) -> None:
        """End the transaction, and release it. Never fails: the node also rolls back when the connection closes."""
        if self.connection is None:
            return
        if seconds is None:
            seconds = self._leader_check.seconds_left(self._route.wait_deadline())
        try:
            with contextlib.suppress(errors.DbAccessorError):
                await self.connection.execute("ROLLBACK", deadline_seconds=seconds)
                self.release()
        finally:
            self.release(close=True)

    async def commit(self) -> None:
        """Commit the transaction. The outcome is unknown only if this raises Indefinite."""
        await self.run_with_replay(self._commit)

    async def commit_shared(
        self,
        connection: C,
        call: Call,
        *,
        deadline: float,
        answer_seconds: float,
        is_recent: bool,
        limit_seconds: float = 0,
        make_mark: Callable[[Anchor], Mark] = Mark,
        has_quorum: Callable[[], bool] = lambda: False,
    ) -> Result | None:
        """Try to commit a statement for which `sharing.is_possible`, and release the connection.

        None means that nothing was done, and that the statement must run in a transaction, which can confirm its error.
        A success needs confirmation only if it changed no page, because any other commit requires a majority.

        Unless the connection `is_recent`, a query is sent first, and the voters confirm it unless `has_quorum` returns
        True. This detects a leader that is dead or has lost its quorum, without leaving the write in doubt.
        """
        self.connection = connection
        if not is_recent:
            connection.anchor = None
        try:
            await self._apply_settings(connection, deadline)
            if connection.anchor is None and not has_quorum():
                await marking.read_confirmed_anchor(self._route, connection, deadline)
            else:
                await marking.read_anchor(self._route, connection, deadline)
        except (*_LOST, errors.Indefinite) as error:
            self.release(close=True)
            raise self._route.lock_error(f"{NO_LOCK}: {error}", code=error.code) from error
        counts = None
        if connection.anchor is not None:
            mark = make_mark(connection.anchor)
            counts = await self._commit_shared(connection, call, mark, answer_seconds, limit_seconds)
        if counts is not None and counts.rows_affected & marking.UNCHANGED:
            counts = await self._confirm_unchanged(connection, counts)
        self.release()
        return None if counts is None else sharing.read_result(call.statement, counts)

    async def _confirm_unchanged(self, connection: C, counts: wire.Result) -> wire.Result:
        self.has_skipped_mark = True
        try:
            return await sharing.confirm_unchanged(self._route, connection, counts)
        except errors.DbAccessorError as error:
            self.release(close=True)
            raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error

    async def _commit_shared(
        self, connection: C, call: Call, mark: Mark, seconds: float, limit_seconds: float
    ) -> wire.Result | None:
        try:
            return await sharing.commit(connection, call, mark, seconds, limit_seconds)
        except errors.Indefinite as error:
            if (counts := await self._resolve(connection, mark, error)) is None:
                code = errors.NOT_RESENT if connection.has_timed_out else error.code
                raise errors.NotReady(f"nothing was committed: {error}", code=code) from error
            return counts
        except errors.DbAccessorError as error:
            if isinstance(error, errors.Refused) or error.code == errors.INTERRUPT:
                return None
            self.release(close=error.code & 0xFF != errors.BUSY)
            raise self._route.lock_error(f"{NO_LOCK}: {error}", code=error.code) from error

    async def run_with_replay[**P, T](
        self, step: Callable[Concatenate[C, P], Awaitable[T]], *arguments: P.args, **keywords: P.kwargs
    ) -> T:
        """Call `step` with the connection. If the transaction is lost meanwhile, replay it, and repeat the step."""
        losses = 0
        while True:
            if (connection := self.connection) is None:
                raise errors.NotReady("nothing was committed: the transaction was lost")
            was_usable = connection.usable
            try:
                return await step(connection, *arguments, **keywords)
            except _LOST as error:
                losses += was_usable
                if not self.replays or connection.has_timed_out or error.code == errors.NOT_RESENT:
                    raise
                if losses >= MAX_LOSSES or self.retries_exhausted:
                    raise _lost_again_error(error, "this has happened twice", error.code) from error
                await self._replay(error)

    def release(self, *, close: bool = False) -> None:
        """Release the connection. Pass `close` unless its transaction has ended."""
        self._close_poll()
        connection = self.connection
        self.connection = None
        if connection is not None:
            if close or self._close_on_release:
                connection.close()
            self._route.release(connection)

    def _record_statement_kind(self, call: Call) -> None:
        self._wrote |= call.statement.kind is Kind.WRITE
        self._close_on_release |= call.statement.temporary
        if self.connection is not None and call.statement.kind is not Kind.SAVEPOINT:
            self._latest_sql = "BEGIN IMMEDIATE" if call.sql == TAKE_LOCK.sql else call.sql
            self.connection.slow_log.note_latest(self._latest_sql)

    async def _begin(self, deadline: float) -> C:
        connection = await self._route.acquire(deadline)
        try:
            await self._apply_settings(connection, deadline)
            if self.read_only:
                await connection.execute("BEGIN", deadline_seconds=self._leader_check.seconds_left(deadline))
            else:
                await self._lock(connection, deadline)
                if not self.is_concurrent:
                    connection.slow_log.begin_transaction(self._latest_sql)
        except BaseException as error:
            self._close_poll()
            if not (isinstance(error, errors.NotReady) and error.code & 0xFF == errors.BUSY):
                connection.close()
            self._route.release(connection)
            if isinstance(error, (*_LOST, errors.Indefinite)) and not self.read_only:
                # A request that times out in the leader's queue gets no response, and so does not have the code BUSY.
                cause = f"the wait timed out{stalls.FIND_HOLDER}" if connection.has_timed_out else error
                raise self._route.lock_error(f"{NO_LOCK}: {cause}", code=error.code) from error
            if isinstance(error, errors.Indefinite):
                raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error
            raise
        finally:
            self.first_call = None  # A retry may be rejected many times, and a replay begins with another call.
        self.connection = connection
        self._route.keep_alive(connection)
        return connection

    async def _lock(self, connection: C, deadline: float) -> None:
        call = self.first_call
        if call is not None and connection.can_send_ahead(call):
            await marking.read_anchor(self._route, connection, deadline)
            if connection.anchor is not None:
                await self._begin_and_send(connection, call, deadline, pipeline.LOCK)
                return
        await marking.lock(self._route, connection, deadline)

    async def _begin_and_send(self, connection: C, call: Call, deadline: float, begin: bytes) -> None:
        self._poll = poll = self._leader_check.start_voter_poll(connection)
        sent = poll.begin if poll is not None else lambda: None
        seconds = self._leader_check.seconds_left(deadline)
        await connection.lock_and_send(call, sent, deadline_seconds=seconds, begin=begin)

    def _close_poll(self) -> None:
        if self._poll is not None:
            self._leader_check.close_poll()
            self._poll = None

    async def _apply_settings(self, connection: C, deadline: float) -> None:
        await connection.reset_settings(deadline_seconds=self._leader_check.seconds_left(deadline))
        await connection.set_foreign_keys(self.foreign_keys, deadline_seconds=self._leader_check.seconds_left(deadline))

    async def _run(self, connection: C, call: Call) -> Outcome:
        try:
            return await connection.run(
                call, deadline_seconds=self._leader_check.seconds_left(self._route.statement_deadline())
            )
        except errors.Refused as error:
            if await self._is_still_open(connection):
                return error
            raise

    async def _run_series(self, connection: C, writes: Series) -> SeriesResult:
        if not connection.protocol:  # The transaction has been replayed on an older leader.
            return series.NOTHING
        return await series.run(connection, writes, self._leader_check.seconds_left(self._route.statement_deadline()))

    async def _is_still_open(self, connection: C) -> bool:
        seconds = self._leader_check.seconds_left(self._route.wait_deadline())
        return connection.usable and await connection.is_in_transaction(deadline_seconds=seconds)

    async def _commit(self, connection: C) -> None:
        deadline = self._route.wait_deadline()
        mark = Mark(connection.anchor) if self._wrote and connection.anchor is not None else None
        try:
            if mark is not None:
                mark_sql = await self._prepare_mark(connection, mark, deadline)
                try:
                    await self._commit_with(connection, mark_sql, self._leader_check.seconds_left(deadline))
                    return
                except errors.Refused as error:
                    # The transaction may have dropped our table, or filled the database.
                    if error.code not in _MARK_FAILS or not await self._is_still_open(connection):
                        raise
                    mark = None
                    connection.anchor = None
            if self._must_confirm:  # Without a mark, the commit may change no page, and then needs no majority.
                await self._leader_check.confirm(connection, deadline=deadline)
            # If COMMIT succeeds, the node has led since BEGIN: a node that loses leadership closes the database.
            await connection.execute("COMMIT", deadline_seconds=self._leader_check.seconds_left(deadline))
        except errors.Indefinite as error:
            if self._wrote and mark is None:
                raise
            if mark is None or await self._resolve(connection, mark, error) is None:
                raise errors.NotReady(f"nothing was committed: {error}", code=error.code) from error

    async def _prepare_mark(self, connection: C, mark: Mark, deadline: float) -> str:
        """Return the mark's SQL. The leader may skip the mark only if the transaction's outcomes are confirmed.

        A group that has changed rows needs no confirmation, because its mark changes a page, which requires a majority.
        """
        may_skip = not self._group_has_changed_rows
        if may_skip and self._must_confirm:
            await self._leader_check.confirm(connection, deadline=deadline)
        return mark.insert(if_changed=may_skip)

    async def _commit_with(self, connection: C, mark_sql: str, deadline_seconds: float) -> None:
        await marking.commit_with(connection, mark_sql, deadline_seconds)

    async def _resolve(self, lost_connection: C, mark: Mark, doubt: errors.Indefinite) -> wire.Result | None:
        self.release(close=True)
        counts = await marking.resolve(self._route, mark, lost_connection.caller_identity, doubt)
        self._lost_commits += counts is None
        return counts

    async def _replay(self, cause: errors.DbAccessorError) -> None:
        self.release(close=True)
        retries = self._route.retries()
        try:
            await retries.run(self._replay_once, retries.deadline)
        except errors.DbAccessorError as error:
            log.debug("refused: %s", error)
            if error.code == errors.NOT_RESENT:
                raise
            make_error = _not_replayed_error if isinstance(error, errors.Refused) else _lost_again_error
            raise make_error(cause, str(error)) from error
        log.debug("replayed: %s", cause)

    async def _replay_once(self, deadline: float) -> None:
        if (entries := self._journal.entries) is None:
            raise errors.Refused(f"its statements and parameters exceed {journal.MAX_BYTES >> 20} MiB")
        connection = await self._begin(deadline)
        try:
            if connection.caller_identity != self._caller_identity:
                raise errors.Refused("a new epoch has begun")
            self._prepare_replay(connection)
            for number, entry in enumerate(entries, 1):
                if not entry.accept(await self._run_again(connection, entry.call)):
                    raise errors.Refused(f"statement {number} now returns a different result")
            await self._leader_check.confirm_read(connection, deadline=self._route.wait_deadline())
        except BaseException:
            self.release(close=True)
            raise

    async def _run_again(self, connection: C, call: Call) -> Outcome:
        if not isinstance(call, Series):
            return await self._run(connection, call)
        results: list[SeriesResult] = []
        rest: Series | None = call
        while rest is not None:
            result = series.NOTHING
            if self.accepts_series(0):
                result = await self._run_series(connection, rest)
            if not result.step_count:
                first_call, length = rest.first_call()
                result = series.of_one(await self._run(connection, first_call), length)
            results.append(result)
            rest = None if result.error else rest.after(result)
        return series.join(results)

    def _prepare_replay(self, connection: C) -> None:
        """A hook for subclasses, called once a replay has acquired the write lock."""


def _not_replayed_error(cause: errors.DbAccessorError, obstacle: str, code: int = 0) -> errors.NotReady:
    """Return the error for a transaction that was lost because of `cause`, and that only the program can retry."""
    return errors.NotReady(f"nothing was committed, so retry the transaction: {_loss(cause, obstacle)}", code=code)


def _lost_again_error(cause: errors.DbAccessorError, obstacle: str, code: int = 0) -> errors.NotReady:
    """Return the error for a transaction that the next leader did not run either. It may be crashing the leaders."""
    return errors.NotReady(
        f"nothing was committed: {_loss(cause, obstacle)}; if a leader crashed, this transaction may be the cause, so"
        " check the members' logs before retrying",
        code=code,
    )


def _loss(cause: errors.DbAccessorError, obstacle: str) -> str:
    reason = str(cause).removeprefix("nothing was committed: ")
    return f"its connection was lost ({reason}), and it cannot be replayed: {obstacle}"
