"""Connects `executemany` and scripts to `dbaccessor.client.core.batching`."""

from __future__ import annotations

import collections
import time
from collections.abc import Callable, MappingView
from typing import Final

from dbaccessor import errors
from dbaccessor.client.core import batching
from dbaccessor.client.core.blocking import run_blocking
from dbaccessor.dbapi.transactions import Transactions
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import Series, SeriesResult
from dbaccessor.sql.statements import Statement

# Rows from a slow iterator are flushed after this long, because the leader aborts an idle transaction.
_MAX_WAIT_SECONDS: Final = 0.5


class Target:
    """The `batching.Target` for one connection."""

    def __init__(self, transactions: Transactions) -> None:
        self._transactions = transactions

    def accepts_series(self, step_count: int) -> bool:
        return self._transactions.accepts_series(step_count)

    async def run_series(self, series: Series) -> SeriesResult:
        return self._transactions.run_series(series)


class Batch:
    """Collects the rows of one `executemany`, in an open transaction. The methods raise what `Transactions` raises.

    `check_open` raises if the program has closed the connection meanwhile. For `report`, see `batching.Rows`.
    """

    def __init__(
        self,
        transactions: Transactions,
        statement: Statement,
        check_open: Callable[[], None],
        report: Callable[[Result], None],
    ) -> None:
        async def run_alone(row: batching.Row) -> Result:
            return transactions.run(statement, row)

        self._writes = batching.Rows(Target(transactions), statement, run_alone, report)
        self._check_open = check_open
        self._send_by = time.monotonic() + _MAX_WAIT_SECONDS
        self._failure: errors.DbAccessorError | None = None

    @property
    def rows_affected(self) -> int:
        return self._writes.rows_affected

    def add(self, row: batching.Row) -> None:
        while not self._writes.try_add(row):
            self.flush()
        if time.monotonic() >= self._send_by:
            self.flush()

    def flush(self) -> None:
        if (failure := self._failure) is not None:
            raise type(failure)(str(failure), code=failure.code)
        if self._writes:
            self._check_open()
            run_blocking(self._writes.flush())
            self._send_by = time.monotonic() + _MAX_WAIT_SECONDS

    def flush_for_iterator(self) -> None:
        """Flush before a call that the iterator makes. It may catch an error, so every later flush raises it again."""
        try:
            self.flush()
        except errors.DbAccessorError as error:
            # Omit the traceback, which references the connection.
            self._failure = type(error)(str(error), code=error.code)
            raise


def can_read_ahead(many: object) -> bool:
    """Return False for an iterator, because a program that resumes it after an error would miss the batched rows."""
    return isinstance(many, list | tuple | set | frozenset | collections.deque | MappingView)
