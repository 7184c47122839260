"""A transaction that holds the leader's write lock, and runs its statements on the replica for as long as it can.

It keeps the same journal as any other transaction, so after a failover the next leader replays it in the usual way. The
coroutines in this module block instead of suspending.
"""

from __future__ import annotations

import sqlite3
import time
from typing import Final, NamedTuple

from dbaccessor import errors
from dbaccessor.client.core import marking
from dbaccessor.client.core.journal import Outcome
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.local_reads import sqlite_errors
from dbaccessor.client.local_reads.queries import Definitions
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.local_transactions import leader_requests, overlay
from dbaccessor.client.local_transactions.leader_requests import Grant, UnsentWrites
from dbaccessor.client.local_transactions.overlays import NotYet, Overlays, PooledOverlay, log
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.route import SessionRoute
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import Series, SeriesResult
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

_CLOCK_CHECK_MICROSECONDS: Final = 60_000_000
_LOST: Final = "it lost its original connection to the leader"
# Each write has run on the replica in a tenth of this time. The leader may be slower, and compiles each one again.
_MAX_WRITE_SECONDS: Final = 10 * overlay.MAX_CPU_SECONDS
_MAX_UNSENT_SECONDS: Final = leader_requests.MAX_WRITES * overlay.MAX_CPU_SECONDS
# From this many writes on, running them twice costs more than the round trips that the replica could still save.
_MIN_WRITES_TO_MOVE: Final = 100


class QueryWithDefinitions(Call):
    """A query that uses the program's own functions, aggregates or collations."""

    def __init__(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> None:
        super().__init__(statement, values)
        self.definitions = definitions


class _Lock(NamedTuple):
    """The state obtained along with the write lock. `witness_terms` are the newest terms that other voters knew."""

    replica_client: ReplicaClient
    grant: Grant
    witness_terms: dict[str, int]


class ReplicaTransaction(ReplayableTransaction[SyncConnection]):
    """A transaction that begins on the replica, and may move to the leader once, permanently.

    With `is_patient`, it waits briefly for a replica that is not ready. `obstacle` is the reason why it is not on the
    replica, and `is_obstacle_transient` is True if the reason is transient, so that a retry might run there.
    `has_missed_replica` is True if it began on the leader instead of waiting.
    """

    def __init__(self, route: SessionRoute, overlays: Overlays, *, foreign_keys: bool, is_patient: bool) -> None:
        super().__init__(route, replays=True, foreign_keys=foreign_keys)
        self.obstacle = ""
        self.is_obstacle_transient = False
        self.has_missed_replica = False
        self._session_route = route
        self._overlays = overlays
        self._is_patient = is_patient
        self._replica_client: ReplicaClient | None = None
        self._lock_for_replica: _Lock | None = None
        self._overlay: PooledOverlay | None = None
        self._unsent = UnsentWrites()
        self._has_used_definitions = False
        self._has_begun_again = False
        self._replays_on_replica = False

    @property
    def is_on_replica(self) -> bool:
        return self._overlay is not None

    def accepts_series(self, step_count: int) -> bool:
        # Only the replica has the program's own functions.
        stays_on_replica = self.is_on_replica and (self._is_patient or step_count < _MIN_WRITES_TO_MOVE)
        return not stays_on_replica and super().accepts_series(step_count)

    async def begin(self, deadline: float) -> SyncConnection:
        self._find_replica()
        return await super().begin(deadline)

    async def replay_on_replica(self) -> None:
        """Give up the write lock, wait for the replica, and replay the statements there, as after a failover.

        Call this if the transaction `has_missed_replica`. If the replica stays unavailable, the leader replays them.
        """
        self.has_missed_replica = False
        if self._journal.entries is None or not self._overlays.is_worth_waiting(self._session_route):
            return
        await self.roll_back()
        self._is_patient = True
        self._replays_on_replica = True
        await self._replay(errors.NotReady("it released the write lock to wait for the replica"))
        self._replays_on_replica = False

    async def run_first(self, connection: SyncConnection, call: Call, wait_seconds: float) -> Outcome:
        if (lock := self._lock_for_replica) is not None:
            if obstacle := overlay.obstacle_in(call.statement):
                self._leave_replica(obstacle)
            else:
                self._enter_replica(connection, lock)
        if (outcome := self._run_on_replica(connection, call)) is None:
            return await super().run_first(connection, call, wait_seconds)
        self._record_statement_kind(call)
        self._journal.add(call, outcome)
        return outcome

    def release(self, *, close: bool = False) -> None:
        self._release_overlay()
        self._unsent = UnsentWrites()
        super().release(close=close)

    def close_overlay(self) -> None:
        """Close the overlay. Call this after an exception, which may have left it in any state."""
        if (pooled := self._overlay) is not None:
            pooled.connection.close()
            self._overlay = None

    def _has_full_patience(self) -> bool:
        return self._is_patient and self._overlays.has_called_functions

    def _find_replica(self) -> None:
        self._replica_client = None
        self.has_missed_replica = False
        try:
            self._replica_client = self._overlays.find_replica(self._session_route, is_patient=self._is_patient)
        except sqlite3.Error as error:
            self._leave_replica_after(error)
            self.has_missed_replica = not self._has_full_patience()

    async def _lock(self, connection: SyncConnection, deadline: float) -> None:
        """Take the write lock, and ask the leader for its state in the same round trip."""
        replica_client = self._replica_client
        self._lock_for_replica = None
        if replica_client is None:
            await super()._lock(connection, deadline)
            return
        await marking.read_anchor(self._route, connection, deadline)
        if connection.anchor is None:
            await marking.lock(self._route, connection, deadline)  # This creates the commit mark table.
            await connection.execute("ROLLBACK", deadline_seconds=self._leader_check.seconds_left(deadline))
        with_time = self._overlays.records_inputs
        if with_time:
            await self._compare_clocks(connection, deadline)
        witness_terms: dict[str, int] = {}
        replica_client.ask_witnesses(witness_terms)  # Ask before locking, because a witness may be frozen.
        asked_at = leader_requests.monotonic_microseconds()
        answer = await connection.lock_and_query(
            leader_requests.ask_for_grant(with_time=with_time),
            deadline_seconds=self._leader_check.seconds_left(deadline),
        )
        if isinstance(answer, errors.Refused):
            raise errors.NotReady(str(answer))  # The error may have ended the transaction.
        if (grant := Grant.decode(*answer.rows[0])) is None or connection.anchor is None:
            self._leave_replica("the membership is changing or the database is full", is_transient=True)
        else:
            grant, connection.clock_skew_microseconds = grant.correct_clock(
                asked_at, connection.clock_skew_microseconds
            )
            self._lock_for_replica = _Lock(replica_client, grant, witness_terms)

    async def _compare_clocks(self, connection: SyncConnection, deadline: float) -> None:
        """Measure the clock skew periodically. A grant's round trip proves little, as it includes the lock wait."""
        asked_at = leader_requests.monotonic_microseconds()
        if connection.clock_compared_at is None or asked_at - connection.clock_compared_at > _CLOCK_CHECK_MICROSECONDS:
            seconds = self._leader_check.seconds_left(deadline)
            ((leaders_time,),) = (await connection.ask_rows(leader_requests.ASK_FOR_TIME, seconds)).rows
            assert isinstance(leaders_time, int)
            connection.clock_skew_microseconds = leader_requests.proven_skew(leaders_time, asked_at)
            connection.clock_compared_at = asked_at

    def _enter_replica(self, connection: SyncConnection, lock: _Lock) -> None:
        """Begin the transaction on an overlay too, if that is possible."""
        replica_client, grant, witness_terms = lock
        try:
            self._overlays.catch_up(replica_client, connection, grant, witness_terms, is_patient=self._is_patient)
            self._overlay = self._overlays.acquire(replica_client, self._session_route.database)
            self._overlay.connection.begin(grant, foreign_keys=self.foreign_keys)
            connection.on_lost = self._overlay.connection.close_unless_busy
        except overlay.OtherEstimates as error:
            self.close_overlay()
            self._leave_replica(str(error), is_transient=True)
            self._overlays.close_idle()
            self._session_route.client.discard_connections_to(
                connection.name
            )  # New connections load the current statistics.
            self._begin_again()
            self._close_on_release = True
        except sqlite3.Error as error:
            self.close_overlay()
            self._leave_replica_after(error)
            self.has_missed_replica = self.is_obstacle_transient and not self._has_full_patience()
            if self._is_patient and (replica_client.is_closed or replica_client.is_member_silent()):
                self._begin_again()  # It then waits without the lock.

    def _begin_again(self) -> None:
        """Make the caller release the lock and try again, at most once. No statement has run yet."""
        if not self._has_begun_again:
            self._has_begun_again = True
            raise errors.NotReady(self.obstacle)

    def _run_on_replica(self, connection: SyncConnection, call: Call) -> Outcome | None:
        """Run a call on the replica. Return None if it was not run, and the transaction must continue on the leader."""
        if (pooled := self._overlay) is None:
            return None
        statement = call.statement
        obstacle = overlay.obstacle_in(statement)
        if obstacle is None and statement.kind is not Kind.READ:
            obstacle = self._unsent.obstacle(call)
        if obstacle is None and not connection.usable:
            obstacle = _LOST
        if obstacle is not None:
            self._leave_replica(obstacle)
            return None
        connection.used_at = time.monotonic()  # The transaction is not idle.
        try:
            outcome = pooled.connection.run(call)
        except (sqlite3.Error, errors.DbAccessorError) as error:
            self._leave_replica_after(error)
            return None
        self._unsent.latest_time = pooled.connection.latest_time
        if statement.kind is not Kind.READ:
            row_count = outcome.rows_affected if isinstance(outcome, Result) else 0
            self._unsent.add(call, pooled.connection.effect, row_count)
        return outcome

    def _run_with_definitions(self, connection: SyncConnection, query: QueryWithDefinitions) -> Outcome:
        def note_activity() -> bool:
            connection.used_at = time.monotonic()
            return False

        assert self._overlay is not None
        pooled = self._overlay
        if not connection.usable:
            raise errors.NotReady(f"nothing was committed, so retry the transaction: {_LOST}", code=errors.NOT_RESENT)
        seconds = self._session_route.limits.statement_seconds
        outcome: Result | errors.DbAccessorError
        note_activity()
        try:
            outcome = pooled.connection.run_with(query.definitions, query, seconds, is_cancelled=note_activity)
        except sqlite3.Error as error:
            interruptions.reraise_if_from_signal(error)
            outcome = sqlite_errors.to_client_error(error)
            outcome.__cause__ = error  # This links to the function's own exception.
        except errors.DbAccessorError as error:
            outcome = error
        if not isinstance(outcome, Result | errors.Refused):
            raise errors.NotReady(f"nothing was committed: {outcome}", code=errors.NOT_RESENT)
        self._unsent.latest_time = pooled.connection.latest_time
        if not pooled.connection.is_in_transaction:
            self._leave_replica(f"a query failed: {outcome}")
        return outcome

    def _leave_replica_after(self, error: Exception) -> None:
        interruptions.reraise_if_from_signal(error)
        is_obstacle = isinstance(error, sqlite3.NotSupportedError)
        obstacle = str(error) if is_obstacle else f"a statement failed on the replica: {error}"
        self._leave_replica(obstacle, is_transient=isinstance(error, NotYet))

    def _leave_replica(self, obstacle: str, *, is_transient: bool = False) -> None:
        self.obstacle = obstacle
        self.is_obstacle_transient = is_transient
        log.debug("running a transaction on the leader because %s", obstacle)
        self._release_overlay()

    def _release_overlay(self) -> None:
        pooled = self._overlay
        self._overlay = None
        if pooled is not None:
            if self.connection is not None:
                self.connection.on_lost = None
            self._overlays.release(pooled)

    async def _run(self, connection: SyncConnection, call: Call) -> Outcome:
        if isinstance(call, QueryWithDefinitions):
            self._has_used_definitions = True
            await self._check_leader(connection)
            return self._run_with_definitions(connection, call)
        await self._check_leader(connection)
        await self._make_room_for(connection, call)
        if (outcome := self._run_on_replica(connection, call)) is not None:
            return outcome
        await self._send_writes(connection)
        return await super()._run(connection, call)

    async def _run_series(self, connection: SyncConnection, writes: Series) -> SeriesResult:
        if self.is_on_replica:
            self._leave_replica("it has a large batch of writes")
        await self._send_writes(connection)
        return await super()._run_series(connection, writes)

    async def _make_room_for(self, connection: SyncConnection, call: Call) -> None:
        """Send the leader the earlier writes, unless this call fits into the same request."""
        if call.statement.kind is not Kind.READ and not self._unsent.has_room_for(call):
            await self._send_writes(connection)

    async def _check_leader(self, connection: SyncConnection) -> None:
        """At any sign of a new leader, probe the old one. This detects a lost transaction as a statement would."""
        if self._overlay is None or (lock := self._lock_for_replica) is None or not connection.usable:
            return
        if self._has_used_definitions and not self._wrote:
            return  # It cannot be replayed, and its query results are valid without the lock.
        is_attached = self._overlays.reader.use_replica() is lock.replica_client
        if connection.is_silent or not is_attached or not lock.replica_client.knows_term(lock.grant.term):
            await connection.still_leads(deadline_seconds=self._request_seconds())

    def _request_seconds(self) -> float:
        """Return the timeout for a request that is sent to the leader in place of a statement."""
        limits = self._session_route.limits
        return max(limits.wait_seconds, limits.statement_seconds)

    def _unsent_seconds(self) -> float:
        """Return the time in which the leader must compile and run the unsent writes."""
        seconds_each = min(self._session_route.limits.statement_seconds, _MAX_WRITE_SECONDS)
        return min(len(self._unsent) * seconds_each, _MAX_UNSENT_SECONDS)

    async def _send_writes(self, connection: SyncConnection) -> None:
        """Let the leader catch up with the replica, without a commit."""
        if self._unsent:
            sql, values = self._unsent.encode(commits=False)
            request = wire.Request(wire.RequestType.EXEC_SQL, (0, sql), values)
            try:
                await connection.ask(request, wire.Result, self._request_seconds() + self._unsent_seconds())
            except errors.Refused as error:
                raise self._handle_rejection(connection, error) from error
            self._unsent = UnsentWrites()
            if self._overlay is not None:
                self._overlay.connection.note_sent()

    async def _commit(self, connection: SyncConnection) -> None:
        if self._overlay is not None and not self._wrote:
            await self._end_read_only(connection)
            return
        if self._overlay is not None and self._overlay.connection.violates_deferred_keys:
            self._leave_replica("a deferred foreign key is violated")
        if self._overlay is None:
            await self._send_writes(connection)
        await super()._commit(connection)

    async def _end_read_only(self, connection: SyncConnection) -> None:
        """Release the write lock. The queries read one confirmed state, so they are valid even if the lock was lost."""
        sql, values = self._unsent.encode(commits=True)
        try:
            await marking.commit_with(
                connection, sql, self._leader_check.seconds_left(self._route.wait_deadline()), values
            )
        except errors.DbAccessorError:
            connection.close()

    async def _commit_with(self, connection: SyncConnection, mark_sql: str, deadline_seconds: float) -> None:
        if self._overlay is None:
            await super()._commit_with(connection, mark_sql, deadline_seconds)
            return
        sql, values = self._unsent.encode(commits=True)
        try:
            await marking.commit_with(
                connection, f"{sql}; {mark_sql}", deadline_seconds + self._unsent_seconds(), values
            )
        except errors.NoDatabase:
            raise
        except errors.Refused as error:
            raise self._handle_rejection(connection, error) from error

    def _handle_rejection(self, connection: SyncConnection, error: errors.Refused) -> errors.NotReady:
        """Close the connection after the leader has rejected the writes, and return an error that triggers a replay."""
        connection.close()
        if leader_requests.TIME_AHEAD in str(error):
            self._overlays.pause_inputs(str(error))
        elif error.code != errors.FULL:  # Only the leader writes the rest of a full-text index, which may not fit.
            self._overlays.pause(str(error))
        return errors.NotReady(f"the leader rejected writes that the replica had accepted: {error}")

    async def _replay_once(self, deadline: float) -> None:
        if self._has_used_definitions:
            raise errors.Refused("one of its queries used Python functions that are not available on the leader")
        if self._replays_on_replica:
            self._find_replica()
        else:
            self._replica_client = None
            self._leave_replica(_LOST, is_transient=True)
        await super()._replay_once(deadline)

    def _prepare_replay(self, connection: SyncConnection) -> None:
        if (lock := self._lock_for_replica) is not None:
            self._enter_replica(connection, lock)
