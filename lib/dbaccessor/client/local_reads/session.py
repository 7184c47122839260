"""Local reads for the DB-API: a session that runs a query on the replica, unless the query is part of a transaction."""

from __future__ import annotations

import math
import time
from typing import Final

from dbaccessor import errors
from dbaccessor.client.local_reads import fetched_copy, freshness
from dbaccessor.client.local_reads.queries import Definitions, LocalQuery, OpenResults
from dbaccessor.client.local_reads.reader import LOCAL_VERBS, LocalReader
from dbaccessor.client.sync.session import Limits, Session
from dbaccessor.dqlite.protocol.results import Result, TypedResult
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

_RETRY_SECONDS: Final = 0.002
_RECOUNT_SECONDS: Final = 0.05  # The pause between attempts that ask the leader for its voters.


class LocalReadSession(Session):
    """A session that tries each query on the replica first. The leader runs all other statements."""

    def __init__(
        self, reader: LocalReader, database: str, limits: Limits, stale_seconds: float, *, foreign_keys: bool
    ) -> None:
        super().__init__(reader.client, database, limits, foreign_keys=foreign_keys)
        self.reader = reader
        self._route.has_quorum = reader.has_quorum
        self.has_definitions = False
        """Whether the program has defined functions, aggregates or collations, which the leader lacks."""
        self._stale_seconds = stale_seconds
        self._open_results = OpenResults()
        # When this session's last statement on the leader ended. A later read must not see older data than that did.
        self._used_leader_at = -math.inf

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        if statement.kind is Kind.READ and not self.transaction.is_open:
            self.reader.wait_for_first_attempt(self._limits.wait_seconds / 2)
            moment = max(freshness.required_moment(self._stale_seconds), self._used_leader_at)
            query = LocalQuery(statement, values, self._limits.statement_seconds)
            result = self._read_replica(query, moment)
            if result is not None:
                return result
        try:
            return super().run(statement, values)
        finally:
            self._used_leader_at = freshness.now()

    def close_results(self) -> None:
        """End the queries that still have unfetched rows."""
        self._open_results.close()

    def run_on_replica(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result:
        """Run a query that calls the program's own functions, and so cannot go to the leader.

        If the replica is not ready, this method waits for it, and raises NotReady after the session's `wait_seconds`.
        If waiting would not help, it raises NotLocal.
        """
        if statement.verb not in LOCAL_VERBS:
            raise errors.NotLocal(f"{statement.verb} runs on the leader")
        if self.transaction.is_open:
            raise errors.NotLocal("a transaction is open and `local_transactions` is off")
        query = LocalQuery(statement, values, timeout_seconds=self._limits.statement_seconds, definitions=definitions)
        moment = max(freshness.required_moment(self._stale_seconds), self._used_leader_at)
        deadline = time.monotonic() + self._limits.wait_seconds
        state_at_start = self.reader.state
        while True:
            result = self._read_replica(query, moment)
            state = self.reader.state
            if result is None and state.lasting:
                result = self._read_fetched_copy(query)
            if result is not None:
                return result
            # `lasting` means that waiting does not help, unless the state is outdated. `state_at_start` may be, and
            # each later attempt to attach yields a new object. A count of too few voters is certainly outdated here:
            # the leader has counted enough, or the query would have run on a copy.
            may_be_outdated = state is state_at_start or state.lacks_voters
            if state.lasting and not may_be_outdated:
                raise errors.NotLocal(f"local reads are unavailable: {state.reason}")
            if time.monotonic() >= deadline:
                reason = state.reason or f"it is lagging, or does not have database {self._database}"
                raise errors.NotReady(f"this query needs the replica, which is not ready: {reason}")
            time.sleep(_RECOUNT_SECONDS if state.lasting else _RETRY_SECONDS)

    def _read_replica(self, query: LocalQuery, moment: float) -> Result | None:
        """Return a result that includes every commit before `moment`, or None if the replica cannot answer now."""
        types: list[str] = []
        if query.statement.wants_types:
            query = query._replace(take_types=types.extend)
        rows = self.reader.read(self._database, query, moment)
        if rows is None:
            return None
        return self._make_result(query.statement, rows, types)

    def _read_fetched_copy(self, query: LocalQuery) -> Result | None:
        """Run the query on a copy of the leader's database. Return None if there are enough voters for replicas."""
        types: list[str] = []
        if query.statement.wants_types:
            query = query._replace(take_types=types.extend)
        try:
            rows = self._guarded(fetched_copy.read, self._route, query)
        finally:
            self._used_leader_at = freshness.now()
        if rows is None:
            return None
        return self._make_result(query.statement, rows, types)

    def _make_result(self, statement: Statement, rows: Rows, types: list[str]) -> Result:
        self._open_results.add(rows)
        if statement.wants_types:
            return TypedResult(last_insert_id=None, rows_affected=0, returned=rows, declared_types=tuple(types))
        return Result(last_insert_id=None, rows_affected=0, returned=rows)
