"""The session of a DB-API connection whose queries run on the copy, unless they belong to a transaction."""

from __future__ import annotations

import dataclasses
import math
import time
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.client.local_reads import fetched_copy, freshness, queries
from dbaccessor.client.local_reads.queries import Definitions, OpenResults
from dbaccessor.client.local_reads.reader import VERBS, LocalReader
from dbaccessor.client.sync.session import Limits, Session
from dbaccessor.dqlite.protocol.results import Result, TypedResult
from dbaccessor.sql import statements, wide_rows
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

_PAUSE_SECONDS: Final = 0.002
_TYPES: Final = dataclasses.replace(statements.read("SELECT ?, 1, 2"), sql=wide_rows.TYPES_QUERY)


class LocalSession(Session):
    """A session that tries the local copy first, and passes every other statement on to the leader."""

    def __init__(
        self, reader: LocalReader, database: str, limits: Limits, stale_seconds: float, *, foreign_keys: bool
    ) -> None:
        super().__init__(reader.client, database, limits, foreign_keys=foreign_keys)
        self.reader = reader
        self._stale_seconds = stale_seconds
        self._results = OpenResults()
        self._left_leader_at = -math.inf  # No later read may see less than the leader has shown.

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        if statement.kind is Kind.READ and not self.transaction.is_open:
            since = max(freshness.moment(self._stale_seconds), self._left_leader_at)
            if (result := self._read_copy(statement, values, since, ())) is not None:
                return result
        try:
            return super().run(statement, values)
        finally:
            self._left_leader_at = freshness.now()

    def close_results(self) -> None:
        """End the queries whose rows are not all fetched."""
        self._results.close()

    def run_here(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result | str:
        """Run a query that needs the program's own functions, and so waits for the copy. Or return why it cannot."""
        if statement.verb not in VERBS:
            return f"{statement.verb} runs on the leader"
        since = max(freshness.moment(self._stale_seconds), self._left_leader_at)
        deadline = time.monotonic() + self._limits.wait_seconds
        outdated = self.reader.state
        while (result := self._read_copy(statement, values, since, definitions)) is None:
            if self.reader.state.lasting and (result := self._read_fetched(statement, values, definitions)):
                break
            if (state := self.reader.state).lasting and state is not outdated:
                return f"reads are not local: {state.reason}"
            if time.monotonic() >= deadline:
                reason = state.reason or f"it is behind, or lacks the database {self._database}"
                raise errors.NotReady(f"this query needs the replica, which is not ready: {reason}")
            time.sleep(_PAUSE_SECONDS)
        return result

    def _read_copy(
        self, statement: Statement, values: tuple[Value, ...], since: float, definitions: Definitions
    ) -> Result | None:
        """sqlite3 does not tell declared types. So the leader does, and the copy must then have the same schema."""
        types = None
        version = None
        if statement.wants_types:
            if self.reader.replica() is None:
                return None
            types, version, _ = super().run(_TYPES, (statement.sql,)).returned.one()
        seconds = self._limits.statement_seconds
        rows = self.reader.read(self._database, statement, values, since, seconds, definitions, schema_version=version)
        return None if rows is None else self._result(statement, rows, types)

    def _read_fetched(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result | None:
        types = None
        version = None
        if statement.wants_types:
            types, version, _ = super().run(_TYPES, (statement.sql,)).returned.one()
        try:
            rows = self._guarded(fetched_copy.read, self._route, statement, values, definitions, version)
        except queries.OtherSchema:
            raise errors.NotReady("the schema has changed while the query began: repeat it") from None
        finally:
            self._left_leader_at = freshness.now()
        return None if rows is None else self._result(statement, rows, types)

    def _result(self, statement: Statement, rows: Rows, types: Any) -> Result:
        self._results.add(rows)
        return TypedResult(None, 0, rows, wide_rows.decode(types)) if statement.wants_types else Result(None, 0, rows)
