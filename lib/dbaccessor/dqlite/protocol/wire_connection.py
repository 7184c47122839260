"""Pairs the requests on one connection with their responses. A driver does the I/O.

A timeout, a lost connection, an invalid response or any exception in the caller leaves the connection in an unknown
state, so it is closed permanently. The caller gets NotReady if the request could not have changed anything, and
Indefinite if it could.
"""

from __future__ import annotations

import time
from typing import NamedTuple

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import encode
from dbaccessor.dqlite.protocol.results import NO_COLUMNS, NO_ROWS, Result, Rows, Sink
from dbaccessor.dqlite.protocol.slow_log import SlowLog
from dbaccessor.dqlite.protocol.wire import Value
from dbaccessor.sql.statements import Kind, Statement

# libdqlite's error for a write with RETURNING that was sent as EXEC_SQL. After this error the connection still holds
# the write lock, so `expect` closes it.
_ROWS_YIELDED = "rows yielded"

# A statement that has run this long may have brought down the leader. Waiting for the write lock takes at most 1 s.
SLOW_STATEMENT_SECONDS = 1.5


class WireConnection:
    """The lower half of `BaseConnection`, which sends requests and reads their responses.

    Call `send`, `receive`, `expect`, `read_rows` and `read_result` inside a `conversation`.
    """

    failures: tuple[type[Exception], ...] = (OSError, EOFError, wire.ProtocolError)
    """What `send` and `receive` raise if the connection fails."""

    def __init__(self) -> None:
        self.usable = True  # Once it is False, it stays False.
        self.answered_at = 0.0  # The `time.monotonic` time at which a request was last answered in full.
        self.has_timed_out = False  # Whether the connection was closed because a request timed out.
        self.querying = False  # Whether the node may still have to send parts of a response.
        self.sent_ahead = b""  # The requests of the next statement, if they were sent together with BEGIN.
        self.asked_at = 0.0  # When the current request began.
        self.led_at = 0.0  # The last time at which the node is known to have been the leader.
        self.slow_log = SlowLog()

    # A driver must implement the next six methods, and may override the four after them.

    async def reserve(self, changes: bool, deadline_seconds: float | None) -> None:
        """Wait until no other request is pending, and start the deadline. Close the connection if the peer has."""
        raise NotImplementedError

    def now(self) -> float:
        raise NotImplementedError

    def release(self) -> None:
        raise NotImplementedError

    def send(self, data: bytes) -> None:
        raise NotImplementedError

    async def receive(self) -> wire.Response:
        """Return the next response. Raises one of `failures`."""
        raise NotImplementedError

    def close(self) -> None:
        """Close the connection without waiting. The node rolls an open transaction back."""
        raise NotImplementedError

    def explain(self, error: Exception) -> str:
        return str(error) or type(error).__name__

    def is_statement_too_slow(self) -> bool:
        """Return whether a statement timed out on a live leader, and so would take just as long if it were resent."""
        return False

    def check_result_size(self) -> None:
        """Raise Refused if the rows received so far are too large to keep in memory."""

    async def update_session(self, deadline_seconds: float | None) -> None:
        """Send any settings on which the next statement depends. This is called before the connection is reserved."""

    def conversation(
        self, deadline_seconds: float | None, *, changes: bool, is_statement: bool = False
    ) -> _Conversation:
        """Reserve the connection for one request and its whole response.

        Set `changes` if the request may commit something, and `is_statement` if it runs a caller's SQL.
        """
        return _Conversation(self, changes, deadline_seconds, is_statement)

    def send_statement(self, data: bytes) -> None:
        """Send a statement's requests, except for those that were sent ahead."""
        if not data.startswith(self.sent_ahead):
            raise wire.ProtocolError("another statement was sent ahead")
        self.send(data[len(self.sent_ahead) :])
        self.sent_ahead = b""

    async def ask[R: wire.Response](
        self, request: wire.Request, expected: type[R], deadline_seconds: float | None, *, changes: bool = False
    ) -> R:
        """Reserve the connection, send one request and return its response. Raises DbAccessorError."""
        data = encode(request)
        async with self.conversation(deadline_seconds, changes=changes):
            self.send(data)
            return self.expect(await self.receive(), expected, changes=changes)

    def expect[R: wire.Response](self, response: wire.Response, expected: type[R], *, changes: bool) -> R:
        """Return the response if it is of the `expected` type. Otherwise raises the node's error, or ProtocolError.

        Closes the connection if the error leaves the connection in an unknown state.
        """
        if isinstance(response, expected):
            return response
        if not isinstance(response, wire.Failure):
            raise wire.ProtocolError(f"{type(response).__name__} was received instead of {expected.__name__}")
        raise self.error_for(response, changes=changes)

    def error_for(self, failure: wire.Failure, *, changes: bool) -> errors.DbAccessorError:
        """Return the node's error, and close the connection if that leaves it in an unknown state."""
        if errors.spoils_connection(failure.code) or _ROWS_YIELDED in failure.message:
            self.close()
        return errors.from_failure(failure.code, failure.message, changes=changes)

    async def read_rows(self, sink: Sink | None = None) -> Rows:
        """Return all rows of the query that was sent. With `sink`, pass them to it instead, with no size limit."""
        self.querying = True
        rows: list[tuple[Value, ...]] = []
        while True:
            response = await self.receive()
            if isinstance(response, wire.Failure) and response.message == NO_COLUMNS:
                self.querying = False
                return NO_ROWS
            self.querying = isinstance(response, wire.RowsPart) and not response.done
            part = self.expect(response, wire.RowsPart, changes=False)
            (sink or rows.extend)(part.rows)
            if part.done:
                return Rows(part.columns, tuple(rows))
            self.led_at = self.now()
            if sink is None:
                try:
                    self.check_result_size()
                except errors.Refused:
                    self.close()
                    raise

    async def read_result(self, statement: Statement, sink: Sink | None = None) -> Result:
        rows = NO_ROWS
        if statement.kind is Kind.READ or statement.returning:
            try:
                rows = await self.read_rows(sink)
            except errors.DbAccessorError:
                if statement.returning and self.usable:
                    await self.receive()
                raise
        if statement.kind is Kind.READ:
            return Result(None, 0, rows)
        return Result.of(statement, self.expect(await self.receive(), wire.Result, changes=False), rows)

    async def ask_rows(self, request: bytes, deadline_seconds: float | None) -> Rows:
        async with self.conversation(deadline_seconds, changes=False):
            self.send(request)
            return await self.read_rows()


class _Conversation(NamedTuple):
    """The context manager of `WireConnection.conversation`.

    This is not a generator, because after an exception inside contextlib, a generator would only be finalized much
    later, by the garbage collector.
    """

    connection: WireConnection
    changes: bool
    deadline_seconds: float | None
    is_statement: bool

    async def __aenter__(self) -> None:
        if self.connection.sent_ahead and not self.is_statement:  # This would get that statement's response.
            self.connection.close()
        if self.changes or self.is_statement:
            await self.connection.update_session(self.deadline_seconds)
        await self.connection.reserve(self.changes, self.deadline_seconds)
        self.connection.asked_at = self.connection.led_at = self.connection.now()
        if not self.connection.usable:
            self.connection.release()
            # A response can arrive just as its deadline passes, so the previous request may not have reported this.
            cause = " because its previous request timed out" if self.connection.has_timed_out else ""
            raise errors.NotReady(f"the connection is closed{cause}")

    async def __aexit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        connection = self.connection
        is_complete = error is None or (isinstance(error, errors.DbAccessorError) and not connection.querying)
        if is_complete:
            connection.answered_at = time.monotonic()
        else:
            connection.close()
        if self.is_statement:
            connection.slow_log.end_statement()
        connection.release()
        if isinstance(error, connection.failures):
            raise self._translate(error) from error

    def _translate(self, error: Exception) -> errors.DbAccessorError:
        if isinstance(error, wire.TooLarge | wire.Ambiguous) and not self.changes:
            return errors.Refused(str(error))
        error_class = errors.Indefinite if self.changes else errors.NotReady
        # A frozen or partitioned leader does not confirm its leadership, so the wait for its successor is not counted.
        ran_seconds = self.connection.led_at - self.connection.asked_at
        if self.is_statement and ran_seconds >= SLOW_STATEMENT_SECONDS and not self.connection.has_timed_out:
            return error_class(
                f"{self.connection.explain(error)}; the statement had been running for {ran_seconds:.0f} s and may be"
                " the cause, so it was not resent to the next leader: check it before retrying",
                code=errors.NOT_RESENT,
            )
        if self.is_statement and self.connection.has_timed_out and self.connection.is_statement_too_slow():
            return error_class(self.connection.explain(error), code=errors.NOT_RESENT)
        translated = error_class(self.connection.explain(error))
        if (self.is_statement or self.connection.sent_ahead) and not self.connection.has_timed_out:
            translated.connection_loss = errors.ConnectionLoss(self.connection.answered_at, time.monotonic())
        return translated
