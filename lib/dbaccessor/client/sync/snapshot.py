"""Runs a deferred transaction's queries on one snapshot, without a lock, until its first write.

The snapshot is a read transaction on the leader, on a connection that never writes. Its first query is confirmed, so
the transaction counts as having happened at that point. If the connection is lost, the queries run again on the next
leader and must return the same results.

The first write takes the write lock on another connection, and proceeds only if the program's reads are still valid.
The coroutines in this module block instead of suspending.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Awaitable, Callable
from typing import Final

from dbaccessor import errors
from dbaccessor.client.core import marking
from dbaccessor.client.core.journal import Journal, Outcome
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.route import SessionRoute
from dbaccessor.client.sync.writer import ROLLBACK_SECONDS
from dbaccessor.dqlite.protocol.calls import Call, Query, encode_query
from dbaccessor.dqlite.protocol.wire import Value
from dbaccessor.dqlite.workarounds import reader_gate
from dbaccessor.dqlite.workarounds.reader_gate import Verdict
from dbaccessor.sql import marks, statements

_OUTDATED: Final = (
    "database is locked: another connection has written since this transaction's first query, so call rollback() and"
    " retry the transaction, or start it with BEGIN IMMEDIATE"
)
_CHANGED: Final = "its snapshot was lost, and the data it read has since changed"
_PAUSED: Final = "the leader is holding back new read transactions until it has emptied its write-ahead log"
_CROWDED: Final = "too many read transactions are open on the leader: finish them sooner, or use smaller pools"


def _internal_query(sql: str, values: tuple[Value, ...] = ()) -> Call:
    """Return an internal query, bypassing the checks that apply to a program's statements."""
    return Call(dataclasses.replace(statements.read("SELECT 1"), sql=sql), values)


LAST_COMMIT: Final = Query(marks.LAST_COMMIT)
_DATA_VERSION: Final = encode_query("PRAGMA data_version", ())
_ADMIT: Final = _internal_query(f"SELECT {reader_gate.FUNCTION}()")
_COUNT_CONFLICT: Final = _internal_query("SELECT ha_controller_count_conflict()")  # engine/src/database_load.c


class Snapshot:
    """The queries of one transaction. It needs a route of its own, whose connections `close` closes."""

    def __init__(self, route: SessionRoute) -> None:
        self._route = route
        self._journal = Journal()
        self._caller_identity: object = None
        # None during each step, so that a connection is never reused after an exception has interrupted it.
        self._connection: SyncConnection | None = None

    @property
    def has_read(self) -> bool:
        return self._journal.entries != []

    async def run(self, call: Call) -> Outcome:
        """Run a query. After an exception, the transaction can continue if its earlier results are still valid."""
        retries = self._route.retries()
        try:
            return await retries.run(self._run_once, call, retries.deadline)
        except _SnapshotChanged as error:
            raise errors.NotReady(f"call rollback() and retry the transaction: {error}") from None
        finally:
            if self._connection is None:
                self.close()

    async def hand_over(self, replayable: ReplayableTransaction[SyncConnection], last_commit: Outcome) -> None:
        """Transfer the queries to `replayable`, which has just taken the write lock and read `last_commit`.

        Raises NotReady with the code BUSY_SNAPSHOT if the snapshot is outdated.
        """
        writer = replayable.connection
        assert writer is not None
        if writer.caller_identity != self._caller_identity or await self._is_behind(last_commit):
            raise await self._report_conflict(replayable)
        if await self._end_unchanged(writer.name):
            replayable.adopt_journal(self._journal.copy())
        elif not await self._has_same_results(replayable.run):
            raise await self._report_conflict(replayable)

    async def end(self) -> None:
        """End the read transaction, and keep its connection for the next caller. Never fails."""
        if (connection := self._take_connection()) is not None:
            with contextlib.suppress(errors.DbAccessorError):
                await connection.execute("ROLLBACK", deadline_seconds=ROLLBACK_SECONDS)
                self._route.release(connection)
        self.close()

    def close(self) -> None:
        """End the read transaction without a request."""
        self._connection = None
        self._route.close_borrowed()

    async def _report_conflict(self, replayable: ReplayableTransaction[SyncConnection]) -> errors.NotReady:
        """Have the leader count the conflict in its metrics, if it can. Return the error for the program."""
        if (writer := replayable.connection) is not None and writer.usable:
            with contextlib.suppress(errors.DbAccessorError):
                await _outcome_of(writer, _COUNT_CONFLICT, ROLLBACK_SECONDS)
        return errors.NotReady(_OUTDATED, code=errors.BUSY_SNAPSHOT)

    def _take_connection(self) -> SyncConnection | None:
        connection = self._connection
        self._connection = None
        return connection if connection is not None and connection.usable else None

    async def _run_once(self, call: Call, deadline: float) -> Outcome:
        route = self._route
        connection = self._take_connection()
        is_new = connection is None
        connection = connection or await self._open(deadline)
        try:
            if is_new:
                await self._restore(connection)
            outcome = await (self._run_confirmed if is_new else self._query)(connection, call)
            takes_snapshot = self.has_read or await self._has_compiled(connection, call, outcome)
            is_open = not isinstance(outcome, errors.Refused) or await self._is_still_open(connection)
        except errors.LATER as error:
            if connection.has_timed_out:
                raise errors.NotReady(str(error), code=errors.NOT_RESENT) from error
            route.client.discard_connections_to(connection.name)
            raise
        if not is_open:
            return outcome
        if not takes_snapshot:
            self._connection = connection
            await self.end()  # As in SQLite, a query that does not compile takes no snapshot.
            return outcome
        self._journal.add(call, outcome)
        self._connection = connection
        return outcome

    async def _open(self, deadline: float) -> SyncConnection:
        """Make one attempt to begin a read transaction on the leader."""
        route = self._route
        route.close_borrowed()
        connection = route.borrow(deadline, writes=False)
        verdict = _value_of(await self._ask(connection, _ADMIT))
        if verdict not in (None, Verdict.ENTER):
            route.release(connection)
            if verdict == Verdict.COMMIT:
                await marking.commit_void_mark(route, deadline)
            raise errors.NotReady(_CROWDED if verdict == Verdict.CROWDED else _PAUSED)
        try:
            await connection.execute("BEGIN", deadline_seconds=route.leader_check.seconds_left(deadline))
        except errors.Indefinite as error:
            raise errors.NotReady(str(error), code=error.code) from error
        route.keep_alive(connection)
        return connection

    async def _restore(self, connection: SyncConnection) -> None:
        """Raise _SnapshotChanged unless the program's earlier reads give the same results in this new transaction."""
        if not self.has_read:
            self._caller_identity = connection.caller_identity
        elif connection.caller_identity != self._caller_identity:
            raise _SnapshotChanged("its snapshot was lost, and a new epoch has begun")
        elif not await self._has_same_results(lambda call: self._run_confirmed(connection, call)):
            raise _SnapshotChanged(_CHANGED)

    async def _has_same_results(self, run: Callable[[Call], Awaitable[Outcome]]) -> bool:
        for entry in self._journal.entries or ():
            if not entry.accept(await run(entry.call)):
                return False
        return self._journal.entries is not None

    async def _is_behind(self, last_commit: Outcome) -> bool:
        """Return whether the marks show a later commit. As in SQLite, the program can then continue to read."""
        if (connection := self._take_connection()) is None:
            return False
        try:
            own_last_commit = await self._ask(connection, LAST_COMMIT)
        except errors.LATER:
            return False
        self._connection = connection
        return connection.usable and _value_of(own_last_commit) != _value_of(last_commit)

    async def _end_unchanged(self, leader: str) -> bool:
        """End the read transaction. Return whether it is certain that `leader` has committed nothing since it began.

        Marks cannot prove that, because some commits leave none. But SQLite's `data_version` changes with each commit.
        """
        before = None
        after = None
        if (connection := self._take_connection()) is not None and connection.name == leader:
            with contextlib.suppress(errors.DbAccessorError):
                before, after = await connection.query_around_rollback(_DATA_VERSION, ROLLBACK_SECONDS)
                self._route.release(connection)
        self.close()
        return before is not None and before == after

    async def _has_compiled(self, connection: SyncConnection, call: Call, outcome: Outcome) -> bool:
        """Return whether the query started to run. SQLite uses the same code for invalid SQL and a failed function."""
        if not isinstance(outcome, errors.Refused) or outcome.code != errors.ERROR or not connection.usable:
            return True
        explain_outcome = await self._ask(connection, _internal_query(f"EXPLAIN {call.sql}", call.params))
        return not isinstance(explain_outcome, errors.Refused)

    async def _is_still_open(self, connection: SyncConnection) -> bool:
        seconds = self._route.limits.wait_seconds
        return connection.usable and await connection.is_in_transaction(deadline_seconds=seconds)

    async def _run_confirmed(self, connection: SyncConnection, call: Call) -> Outcome:
        route = self._route
        return await route.leader_check.run(
            connection, call, route.statement_deadline(), route.limits.wait_seconds, in_transaction=True
        )

    async def _query(self, connection: SyncConnection, call: Call) -> Outcome:
        return await _outcome_of(connection, call, self._route.limits.statement_seconds)

    async def _ask(self, connection: SyncConnection, call: Call) -> Outcome:
        return await _outcome_of(connection, call, self._route.limits.wait_seconds)


class _SnapshotChanged(errors.Refused):
    """A lost snapshot cannot be restored. This ends the retries."""


async def _outcome_of(connection: SyncConnection, call: Call, seconds: float) -> Outcome:
    try:
        return await connection.run(call, deadline_seconds=seconds)
    except errors.Refused as error:
        return error


def _value_of(outcome: Outcome) -> object:
    """Return the only value of a query, or None if it has no row or was refused."""
    return None if isinstance(outcome, errors.Refused) or not outcome.returned else outcome.returned.scalar()
