"""Connects `executemany` and scripts to `dbaccessor.client.core.batching`."""

from __future__ import annotations

import collections
import time
from collections.abc import Callable, MappingView, Sequence
from typing import Final, cast

from dbaccessor import errors
from dbaccessor.client.core import batching
from dbaccessor.client.core.blocking import run_blocking
from dbaccessor.dbapi.transactions import Session, Transactions, WithSeries
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.sql.writes import Write

# Rows from a slow iterator are flushed after this long, because the leader aborts an idle transaction.
_MAX_WAIT_SECONDS: Final = 0.5


class Target:
    """The `batching.Target` for one connection. `run_write` runs a single write, and returns its row count."""

    def __init__(self, session: Session, transactions: Transactions, run_write: Callable[[Write], int]) -> None:
        self.has_series = hasattr(session, "run_series")  # `isinstance` is slow with a protocol.
        self._session = session
        self._transactions = transactions
        self._run_write = run_write

    @property
    def foreign_keys(self) -> bool:
        return self._session.foreign_keys

    def stays_on_replica(self, write_count: int) -> bool:
        return self.has_series and cast(WithSeries, self._session).stays_on_replica(write_count)

    async def run_alone(self, write: Write) -> int:
        return self._run_write(write)

    async def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        return self._transactions.run(statement, values)

    async def run_series(self, calls: Sequence[Call]) -> list[Result]:
        return self._transactions.run_series(calls)


class Batch:
    """Collects the writes of one call, in an open transaction. The methods raise what `Transactions` raises.

    `check_open` raises if the program has closed the connection meanwhile. For `report`, see `batching.Batch`.
    """

    def __init__(
        self, target: Target, check_open: Callable[[], None], report: Callable[[list[int]], None] | None = None
    ) -> None:
        self._writes = batching.Batch(target, report)
        self._check_open = check_open
        self._send_by = time.monotonic() + _MAX_WAIT_SECONDS
        self._failure: errors.DbAccessorError | None = None

    @property
    def rows_affected(self) -> int:
        return self._writes.rows_affected

    def add(self, write: Write) -> None:
        while not self._writes.try_add(write):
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
