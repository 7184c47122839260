"""The DB-API connection through which a job uses its database.

It is the ordinary `dbaccessor.dbapi` connection on top of a different session. A job has no key for the cluster, so its
session cannot dial the leader. Instead, it passes each step of a transaction to a `Channel`.
"""

from __future__ import annotations

import contextlib
from typing import Any, Literal, Protocol

from dbaccessor import errors
from dbaccessor.client.transaction_state import TransactionState
from dbaccessor.dbapi.block import Block
from dbaccessor.dbapi.connection import LEGACY_TRANSACTION_CONTROL, Connection, exclusive
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import NOTHING, Repeated, Series, SeriesResult
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

# "alone" runs a statement outside any transaction. "begin" opens a transaction and runs its first statement, and
# "continue" runs a later one. "repeat" runs a later one for many rows. "commit" and "rollback" have no statement.
Step = Literal["alone", "begin", "continue", "repeat", "commit", "rollback"]


class Channel(Protocol):
    """Carries a session's steps to the database: `SocketChannel` to controllerd, and `SqliteChannel` to a file."""

    def ask(self, step: Step, sql: str = "", values: tuple[Value, ...] = ()) -> Result:
        """Run one step, and return its result. Raises the errors of `dbaccessor.errors`.

        If the transaction was lost, for example with the leader, "continue" and "commit" fail.
        """
        ...

    def repeat(self, series: Repeated) -> SeriesResult:
        """Run any number of the leading rows in the open transaction. Raises the errors of `dbaccessor.errors`."""
        ...

    def close(self) -> None:
        """Roll back the open transaction, and disconnect. The next `ask` opens the channel again."""
        ...


class _Transaction(TransactionState):
    """The state of a job's transaction. `is_sent` is True from its first statement on the channel until its end."""

    is_sent = False


class JobSession:
    """Turns the calls of one DB-API connection into steps on a channel. Not thread-safe.

    `begin` sends nothing. The database opens the transaction only when its first statement arrives.
    """

    def __init__(self, channel: Channel) -> None:
        self.transaction = _Transaction(is_open=False)
        """The open transaction, or else the last one."""
        self.lock_seconds: float | None = None
        """This has no effect, because controllerd queues the transactions of a job."""
        self.uncommitted: set[object] = set()
        """Shared by all of a run's sessions. It contains a marker for each session that has uncommitted writes."""
        self._channel = channel
        self._mark = object()

    @property
    def foreign_keys(self) -> bool:
        return True

    @foreign_keys.setter
    def foreign_keys(self, wanted: bool) -> None:
        if not wanted:
            raise errors.Refused("foreign keys are always on for a job: rebuild a table in a schema patch")

    def begin(self) -> None:
        if self.transaction.is_open:
            raise errors.Refused("cannot start a transaction within a transaction", code=errors.ERROR)
        if self.transaction.is_sent:  # An exception interrupted the end of the previous transaction.
            self.abandon()
        self.transaction = _Transaction(is_open=True)

    def run(self, statement: Statement, values: tuple[Value, ...]) -> Result:
        if not self.transaction.is_open:
            return self._channel.ask("alone", statement.sql, values)
        step: Step = "continue" if self.transaction.is_sent else "begin"
        self.transaction.is_sent = True
        result = self._channel.ask(step, statement.sql, values)
        if statement.kind is Kind.WRITE:
            self.uncommitted.add(self._mark)
        return result

    def accepts_series(self, step_count: int) -> bool:
        return self.transaction.is_open and self.transaction.is_sent

    def run_series(self, series: Series) -> SeriesResult:
        return self._channel.repeat(series) if isinstance(series, Repeated) else NOTHING

    def commit(self) -> None:
        self._end("commit")

    def roll_back(self) -> None:
        with contextlib.suppress(errors.DbAccessorError):
            self._end("rollback")

    def abandon(self) -> None:
        # A single statement, so that an exception cannot come between the two assignments.
        self.transaction.is_open = self.transaction.is_sent = False
        self._channel.close()

    def abort_transaction(self) -> None:
        self._channel.close()

    def _end(self, step: Step) -> None:
        try:
            self.transaction.is_open = False
            self.uncommitted.discard(self._mark)
            if self.transaction.is_sent:
                self.transaction.is_sent = False
                self._channel.ask(step)
        except BaseException:
            self.abandon()
            raise


class JobConnection(Connection):
    """The connection of `run.db` and `run.connect`.

    With `autocommit`, it differs from an ordinary connection in two ways. `with connection:` opens a transaction, as
    `with connection.transaction():` does. And `executescript` runs within that transaction, instead of committing it.
    """

    def __init__(self, session: JobSession, *, autocommit: bool) -> None:
        super().__init__(session, autocommit=autocommit or LEGACY_TRANSACTION_CONTROL)
        self._blocks: list[Block[Connection]] = []  # Only one thread uses this: an open block locks others out.

    def __enter__(self) -> Connection:
        if self.autocommit is not True:
            return super().__enter__()
        block = self.transaction()
        interruptions.guard(self, lambda: self._abort(block))
        block.__enter__()
        self._blocks.append(block)
        return self

    def _abort(self, block: Block[Connection]) -> None:
        if block in self._blocks:
            self._blocks.remove(block)
        block.abort()

    @interruptions.GuardedExit
    def __exit__(self, *failure: Any) -> None:
        if self._blocks:
            self._blocks.pop().__exit__(*failure)
        else:
            super().__exit__(*failure)

    @exclusive
    def _run_script(self, script: str) -> None:
        if not (self.autocommit is True and self.in_transaction):
            super()._run_script(script)
            return
        for sql in tokens.split_script(script):
            self._run(sql, ())

    def close(self) -> None:
        with self._lock:
            self._session.abandon()  # Unlike a rollback, this leaves forgotten writes in `uncommitted`.
            self._closed = True
