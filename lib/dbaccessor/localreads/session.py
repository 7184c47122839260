"""The session of a DB-API connection whose queries run on the copy, unless they belong to a transaction."""

from __future__ import annotations

import math
import time
from typing import Final

from dbaccessor import errors
from dbaccessor.blocking.session import Limits, Session
from dbaccessor.dqlite.results import Result
from dbaccessor.dqlite.statements import Kind, Statement
from dbaccessor.dqlite.values import Value
from dbaccessor.localreads import levels
from dbaccessor.localreads.queries import Definitions, OpenResults
from dbaccessor.localreads.reader import VERBS, LocalReader

_PAUSE_SECONDS: Final = 0.002


class LocalSession(Session):
    def __init__(
        self, reader: LocalReader, database: str, limits: Limits, stale_seconds: float, *, foreign_keys: bool
    ) -> None:
        super().__init__(reader.client, database, limits, foreign_keys=foreign_keys)
        self.reader = reader
        self._stale_seconds = stale_seconds
        self._results = OpenResults()
        self._left_leader_at = -math.inf  # No later read may see less than the leader has shown.

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        if statement.kind is Kind.READ and not self.in_transaction:
            since = max(levels.moment(self._stale_seconds), self._left_leader_at)
            rows = self.reader.read(self._database, statement, values, since, self._limits.statement_seconds)
            if rows is not None:
                return Result(None, 0, self._results.add(rows))
        try:
            result = super().run(statement, values)
        finally:
            self._left_leader_at = levels.now()
        self.reader.note_accepted(statement)
        return result

    def close_results(self) -> None:
        """End the queries whose rows are not all fetched."""
        self._results.close()

    def run_here(self, statement: Statement, values: tuple[Value, ...], definitions: Definitions) -> Result | str:
        """Run a query that needs the program's own functions, and so waits for the copy. Or return why it cannot."""
        if statement.verb not in VERBS:
            return f"{statement.verb} runs on the leader"
        since = max(levels.moment(self._stale_seconds), self._left_leader_at)
        deadline, seconds = time.monotonic() + self._limits.wait_seconds, self._limits.statement_seconds
        outdated = self.reader.state
        while (rows := self.reader.read(self._database, statement, values, since, seconds, definitions)) is None:
            if (state := self.reader.state).lasting and state is not outdated:
                return f"reads are not local: {state.reason}"
            if time.monotonic() >= deadline:
                reason = state.reason or f"it is behind, or lacks the database {self._database}"
                raise errors.NotReady(f"this query needs the local copy, which is not ready: {reason}")
            time.sleep(_PAUSE_SECONDS)
        return Result(None, 0, self._results.add(rows))
