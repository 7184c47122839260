"""Lends overlays to a process's transactions, once the replica is proven to match the leader's state."""

from __future__ import annotations

import logging
import math
import sqlite3
import time
from typing import Final

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.core.leader_check import BESIDE_SECONDS, MIN_VOTERS
from dbaccessor.client.local_reads import attachment
from dbaccessor.client.local_reads.connection_pool import PooledConnection
from dbaccessor.client.local_reads.reader import LocalReader
from dbaccessor.client.local_reads.replica_client import APPLIER_SECONDS, ReplicaClient
from dbaccessor.client.local_transactions.leader_requests import Grant
from dbaccessor.client.local_transactions.overlay import Overlay
from dbaccessor.client.sync.connection import SyncConnection, run_blocking
from dbaccessor.client.sync.route import SessionRoute
from dbaccessor.dqlite.protocol.wire import Role
from dbaccessor.status import LocalReads
from dbaccessor.support import interruptions

log = logging.getLogger("dbaccessor.localtransactions")  # The manual documents this logger.

# The leader cannot run a query that calls the program's own functions. A transaction that may contain one is *patient*:
# it waits for the replica, until this long after the replica was first found unavailable. Any other transaction goes to
# the leader immediately.
_PATIENCE_SECONDS: Final = 5.0
# Many programs never call the functions that they define. So the wait is shorter until a transaction has called one.
_FIRST_PATIENCE_SECONDS: Final = 1.0
_PATIENCE_UNDER_LOCK_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 0.002
PAUSE_SECONDS: Final = 60.0

type PooledOverlay = PooledConnection[Overlay]


class NotYet(sqlite3.NotSupportedError):
    """The replica cannot be used at the moment, but a later transaction may find it ready."""


class Overlays:
    """The overlays of one process, on the replica that `reader` is attached to. Thread-safe.

    If the replica cannot be used, the methods raise sqlite3.Error with the reason.
    """

    def __init__(self, reader: LocalReader) -> None:
        self.reader = reader
        self.has_called_functions = False
        """Whether a transaction of this process has ever called one of the program's functions."""
        self._pool = reader.add_pool(lambda path, _definitions: Overlay(path))
        self._paused_until = -math.inf
        self._inputs_paused_until = -math.inf
        self._missed_at = math.inf  # No transaction has found the replica ready since this time.

    def find_replica(self, route: SessionRoute, *, is_patient: bool) -> ReplicaClient:
        """Return the client of the replica. Call this before taking the write lock, because it may wait."""
        if route.database == CONTROLLER:
            raise sqlite3.NotSupportedError("transactions on this database can only run on the leader")
        if time.monotonic() < self._paused_until:
            raise NotYet("the leader and the replica recently disagreed")
        self.reader.wait_for_first_attempt(route.limits.wait_seconds / 2)
        deadline = time.monotonic() + route.limits.wait_seconds / 2
        outdated_state = None
        while (replica_client := self.reader.use_replica()) is None or replica_client.is_member_silent():
            state = self.reader.state
            reason = (
                f"local reads are unavailable: {state.reason or 'the replica has been withdrawn or is not responding'}"
            )
            is_gone = not state.on and state is not attachment.DETACHED
            may_wait = is_patient and (self.has_called_functions or not is_gone)
            if state.lasting and state is not outdated_state:
                if not (may_wait and _is_outdated(state, route, deadline)):
                    raise sqlite3.NotSupportedError(reason)
                outdated_state = state
            if not may_wait or time.monotonic() >= deadline or not self._wait():
                raise NotYet(reason)
        return replica_client

    def is_worth_waiting(self, route: SessionRoute) -> bool:
        """Return whether a patient transaction may get the replica."""
        if route.database == CONTROLLER or time.monotonic() < self._paused_until:
            return False
        state = self.reader.state
        return not state.lasting or _is_outdated(state, route, route.wait_deadline())

    def catch_up(
        self,
        replica_client: ReplicaClient,
        connection: SyncConnection,
        grant: Grant,
        witness_terms: dict[str, int],
        *,
        is_patient: bool,
    ) -> None:
        """Wait until the replica matches `grant`, and a majority has confirmed the leader that issued it.

        The caller holds the write lock, so this waits only while the member is responding.
        """
        answer_seconds = APPLIER_SECONDS if is_patient else BESIDE_SECONDS
        deadline = time.monotonic() + _PATIENCE_UNDER_LOCK_SECONDS
        while not replica_client.has_leaders_state(
            connection, grant.term, grant.log_index, witness_terms, answer_seconds
        ):
            if replica_client.is_closed:
                raise NotYet("the leader or the membership has changed")
            if not is_patient or replica_client.is_member_silent() or time.monotonic() >= deadline or not self._wait():
                raise NotYet("the replica is lagging")
        self._missed_at = math.inf

    def acquire(self, replica_client: ReplicaClient, database: str) -> PooledOverlay:
        pooled = self._pool.acquire(replica_client, database, definitions=())
        if pooled is None:
            raise NotYet("the member has not confirmed the replica's files")
        return pooled

    def release(self, pooled: PooledOverlay) -> None:
        """Discard the overlay's transaction, and keep the overlay for the next one if that is possible. Never fails."""
        try:
            is_reusable = pooled.connection.end()
        except sqlite3.Error as error:  # An earlier error has ended the transaction.
            interruptions.reraise_if_from_signal(error)
            is_reusable = False
        if is_reusable:
            self._pool.release(pooled)
        else:
            pooled.connection.close()

    def close_idle(self) -> None:
        self._pool.close_idle()

    def pause(self, problem: str) -> None:
        """Run all transactions on the leader for a while, so that the program's retry can succeed."""
        self._paused_until = time.monotonic() + PAUSE_SECONDS
        log.warning(
            "running transactions on the leader for %g s because it disagrees with the replica: %s",
            PAUSE_SECONDS,
            problem,
        )

    def pause_inputs(self, problem: str) -> None:
        """Run statements that use the current time on the leader for a while, because a clock is being corrected."""
        self._inputs_paused_until = time.monotonic() + PAUSE_SECONDS
        log.warning(
            "running transactions that use the current time or random values on the leader for %g s: %s",
            PAUSE_SECONDS,
            problem,
        )

    @property
    def records_inputs(self) -> bool:
        return time.monotonic() >= self._inputs_paused_until

    def _wait(self) -> bool:
        """Pause for a moment, or return False if the transaction must wait no longer."""
        now = time.monotonic()
        self._missed_at = min(self._missed_at, now)
        if now >= self._missed_at + (_PATIENCE_SECONDS if self.has_called_functions else _FIRST_PATIENCE_SECONDS):
            return False
        time.sleep(_RETRY_SECONDS)
        return True


def _is_outdated(state: LocalReads, route: SessionRoute, deadline: float) -> bool:
    """Return whether `state` reports too few voters for replicas, although the leader now has enough."""
    if not state.lacks_voters:
        return False
    try:
        return _count_voters(route, deadline) >= MIN_VOTERS
    except errors.DbAccessorError:  # The transaction looks for the leader next, and reports this.
        return False


def _count_voters(route: SessionRoute, deadline: float) -> int:
    leader = route.borrow(deadline, writes=False)
    try:
        return sum(member.role is Role.VOTER for member in run_blocking(leader.cluster()))
    except BaseException:
        leader.close()  # Its response may still come.
        raise
    finally:
        route.release(leader)
