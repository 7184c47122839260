"""The DB-API connection of a job. It is that of `dbaccessor.dbapi`, on a session that reaches only one database."""

from __future__ import annotations

import contextlib
from typing import Any, Literal, Protocol

from dbaccessor import errors
from dbaccessor.client.transaction_state import TransactionState
from dbaccessor.dbapi.block import Block
from dbaccessor.dbapi.connection import LEGACY_TRANSACTION_CONTROL, Connection, exclusive
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions

# "begin" runs the first statement of a transaction, and "continue" a later one. "alone" runs one outside of any.
Step = Literal["alone", "begin", "continue", "commit", "rollback"]


class Channel(Protocol):
    """Carries a session's steps to the database: to controllerd, or on a laptop to a file."""

    def ask(self, step: Step, sql: str = "", values: tuple[Value, ...] = ()) -> Result:
        """Raises the errors of `dbaccessor.errors`. Once a transaction is lost, "continue" and "commit" fail."""
        ...

    def close(self) -> None:
        """Roll back. The next `ask` opens the channel again."""
        ...


class _Transaction(TransactionState):
    """A transaction of a job."""

    is_sent = False  # Whether the channel has got its first statement, and not yet its end.


class JobSession:
    """Keeps one connection's transaction, which begins with its first statement. Not thread-safe."""

    def __init__(self, channel: Channel) -> None:
        self.transaction = _Transaction(is_open=False)
        """The open transaction, or else the last one."""
        self.lock_seconds: float | None = None
        """Has no effect, because controllerd queues the transactions of a job."""
        self.uncommitted: set[object] = set()
        """Has an entry for this session from its first write until `commit` or `roll_back`."""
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
        if self.transaction.is_sent:  # An exception has cut its end short.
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

    def commit(self) -> None:
        self._end("commit")

    def roll_back(self) -> None:
        with contextlib.suppress(errors.DbAccessorError):
            self._end("rollback")

    def abandon(self) -> None:
        # One line, so that an exception cannot come between the two.
        self.transaction.is_open = self.transaction.is_sent = False
        self._channel.close()

    def spoil(self) -> None:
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
    """With `autocommit`, `with connection:` is a `transaction` block, and a script does not end it."""

    def __init__(self, session: JobSession, *, autocommit: bool) -> None:
        super().__init__(session, autocommit=autocommit or LEGACY_TRANSACTION_CONTROL)
        self._blocks: list[Block[Connection]] = []  # An open block keeps other threads out.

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
