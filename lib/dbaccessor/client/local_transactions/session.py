"""Local transactions for the DB-API: a session whose transactions begin on the replica."""

from __future__ import annotations

from dbaccessor import errors
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.local_reads.queries import Definitions
from dbaccessor.client.local_reads.reader import LOCAL_VERBS
from dbaccessor.client.local_reads.session import LocalReadSession
from dbaccessor.client.local_transactions.overlays import Overlays
from dbaccessor.client.local_transactions.transaction import QueryWithDefinitions, ReplicaTransaction
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.session import Limits
from dbaccessor.client.transaction_state import TAKE_LOCK
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value


class LocalTransactionSession(LocalReadSession):
    """A session that tries its queries and its transactions on the replica first."""

    def __init__(
        self, overlays: Overlays, database: str, limits: Limits, stale_seconds: float, *, foreign_keys: bool
    ) -> None:
        super().__init__(overlays.reader, database, limits, stale_seconds, foreign_keys=foreign_keys)
        self._overlays = overlays
        # Set before the transaction gets an overlay, so `_clean_up` finds the overlay wherever a call was interrupted.
        self._last_replayable: ReplicaTransaction | None = None

    def run_on_replica(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result:
        transaction = self.transaction
        if not transaction.is_open or statement.verb not in LOCAL_VERBS:
            return super().run_on_replica(statement, values, definitions)
        transaction.check_alive()
        if transaction.replayable is None and transaction.is_deferred:
            raise errors.NotLocal("a deferred transaction reads from the leader until its first write")
        self._overlays.has_called_functions = True
        if transaction.replayable is None:
            self.run(TAKE_LOCK, ())
        replayable = transaction.replayable
        if not isinstance(replayable, ReplicaTransaction):
            raise errors.NotLocal("a concurrent transaction runs on the leader, so define functions before it begins")
        if replayable.has_missed_replica:
            self._guarded(self._continue_with, replayable.replay_on_replica)
        if not replayable.is_on_replica:
            reason = f"this transaction runs on the leader because {replayable.obstacle}"
            if replayable.is_obstacle_transient:
                raise errors.NotReady(f"this query needs the replica, so call rollback() and retry: {reason}")
            raise errors.NotLocal(reason)
        query = QueryWithDefinitions(statement, values, definitions)
        outcome = self._guarded(self._run_in_transaction, transaction, query)
        if isinstance(outcome, errors.Refused):
            raise outcome
        return outcome

    def _make_replayable(self) -> ReplicaTransaction:
        self._last_replayable = ReplicaTransaction(
            self._route, self._overlays, foreign_keys=self.foreign_keys, is_patient=self.has_definitions
        )
        return self._last_replayable

    def _make_concurrent(self) -> ReplayableTransaction[SyncConnection]:
        # Only the replica has the program's own functions, and a transaction there needs the lock.
        return self._make_replayable() if self.has_definitions else super()._make_concurrent()

    def _clean_up(self) -> None:
        super()._clean_up()
        if self._last_replayable is not None and self.transaction.replayable is None:
            self._last_replayable.close_overlay()
            self._last_replayable = None
