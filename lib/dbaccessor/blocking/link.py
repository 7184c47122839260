"""One blocking connection to the leader's node: the counterpart of `dbaccessor.dqlite.connection`.

It always passes the leader's proxy, which reads the rest of an answer if the link closes in the middle of one.
"""

from __future__ import annotations

import contextlib
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from dbaccessor import errors
from dbaccessor.dqlite import connection, wire
from dbaccessor.dqlite.channel import SLOW_SECONDS, encode
from dbaccessor.dqlite.results import NO_COLUMNS, NO_ROWS, Result, Rows
from dbaccessor.dqlite.statements import Kind, Statement
from dbaccessor.dqlite.wire import Member, Request, RequestType, Value
from dbaccessor.dqlite.workarounds import widerows
from dbaccessor.dqlite.workarounds.widerows import Width

_CHUNK_BYTES = 64 * 1024
# A statement may run for minutes. But its node must keep saying that it leads, or it is frozen or cut off.
_LEADERLESS_SECONDS = 10.0
_HEARTBEAT, _MEMBERS, _COUNTS = map(encode, (connection.LEADER, connection.MEMBERS, connection.STILL_LEADS))

_R = TypeVar("_R", bound=wire.Response)


class Link:
    """One thread at a time sends requests. Another one may call `beat`. Deadlines are times of `time.monotonic`.

    `find_leader` is called while an answer is slow to come, and returns the present leader's name, "" for none. After
    any error that leaves the connection in an unknown state, the link is closed.
    """

    def __init__(self, stream: socket.socket, name: str, dialled_as: object, find_leader: Callable[[], str]) -> None:
        self.name = name
        self.dialled_as = dialled_as
        self.usable = True
        self.used_at = time.monotonic()
        self.foreign_keys = True
        self.begins_apart = False  # libdqlite 1.18.1 refuses parameters in a request with several statements.
        self.members: tuple[Member, ...] | None = None
        """The members that the node listed just before the last `run`, if that call asked for them."""
        self._stream = stream
        self._find_leader = find_leader
        self._decoder = wire.Decoder()
        self._lock = threading.RLock()
        self._unsent = wire.HELLO
        self._unread_beats = 0
        self._is_enlarged = False
        self._deadline = 0.0
        self._led_at = 0.0  # When the present request began, or the node last said that it leads.
        stream.settimeout(SLOW_SECONDS)

    def close(self) -> None:
        """Close the connection. The node rolls an open transaction back."""
        with self._lock:
            self.usable = False
            self._stream.close()

    def ask(self, request: Request, expected: type[_R], deadline: float, *, changes: bool = False) -> _R:
        """Send one request, and return its response. Set `changes` if the request may commit something."""
        data = encode(request)
        with self._conversation(deadline, changes=changes):
            self._send(data)
            return self._expect(self._receive(), expected, changes=changes)

    def query(self, sql: str, values: tuple[Value, ...], deadline: float) -> Rows:
        """Return the rows of one of our own queries."""
        data = encode(Request(RequestType.QUERY_SQL, (0, sql), values))
        with self._conversation(deadline):
            self._send(data)
            return self._read_rows()

    def run(
        self,
        statement: Statement,
        values: tuple[Value, ...],
        deadline: float,
        beside: Callable[[], None] | None = None,
        *,
        commits: bool = False,
    ) -> Result:
        """Run a query, or a write within a transaction. The rows are in `Result.returned`.

        With `beside`, fetch `members` first, and call `beside` as soon as the requests are sent. With `commits`, the
        statement, which must be `embeddable`, gets a transaction of its own. An error may leave that open.
        """
        self.members = None
        if statement.verb == "PRAGMA":
            self.query(connection.READ_SCHEMA, (), deadline)
        sql, columns = self._narrow(statement, deadline)
        if commits:
            sql = f"BEGIN IMMEDIATE; {sql}; COMMIT"  # The node stops a request at its first error.
        has_rows = statement.kind is Kind.READ or statement.returning
        data = encode(Request(RequestType.QUERY_SQL if has_rows else RequestType.EXEC_SQL, (0, sql), values))
        with self._conversation(deadline, changes=commits):
            self._send((_MEMBERS if beside else b"") + data + (_COUNTS if statement.returning else b""))
            if beside:
                beside()
                if not isinstance(listed := self._receive(), wire.Members):
                    raise wire.ProtocolError(f"the node does not list its members: {listed}")
                self.members = listed.members
            try:
                rows = self._read_rows() if has_rows else NO_ROWS
            except errors.DbAccessorError:
                if statement.returning and self.usable:
                    self._receive()
                raise
            if statement.kind is Kind.READ:
                return Result(None, 0, rows if columns is None else Rows(columns, rows.rows))
            return Result.of(statement, self._expect(self._receive(), wire.Result, changes=commits), rows)

    def is_in_transaction(self, deadline: float) -> bool:
        """Return whether SQLite has kept the transaction after an error. If not, close the link after this call."""
        try:
            self.ask(connection.PROBE_TRANSACTION, wire.Result, deadline)
        except errors.DbAccessorError as error:
            return self.usable and connection.IN_TRANSACTION in str(error)
        return False

    def beat(self, idle_limit_seconds: float) -> None:
        """Show the leader that this process runs, unless a request is pending. Never waits for an answer.

        If the link has not been used for longer than the limit, close it instead.
        """
        if not self._lock.acquire(blocking=False):
            return
        try:
            if time.monotonic() - self.used_at > idle_limit_seconds:
                self.close()
            if self.usable:
                self._take_what_has_arrived()
                self._stream.sendall(_HEARTBEAT)
                self._unread_beats += 1
        except (OSError, EOFError):
            self.close()
        finally:
            self._lock.release()

    def _narrow(self, statement: Statement, deadline: float) -> tuple[str, tuple[str, ...] | None]:
        if statement.width is not Width.FITS and not self._is_enlarged:
            self.query(widerows.ENLARGE, (), deadline)
            self._is_enlarged = True
        if statement.width in (Width.FITS, Width.MANY):
            return statement.sql, None
        try:
            described = self.query(widerows.QUERY, (statement.sql,), deadline).scalar()
        except errors.Refused as error:  # A node of an earlier version lacks the function.
            if statement.width is Width.EXCEEDS:
                raise widerows.too_long() from error
            return statement.sql, None
        return widerows.narrow(statement.sql, described, is_query=not statement.returning)

    @contextlib.contextmanager
    def _conversation(self, deadline: float, *, changes: bool = False) -> Iterator[None]:
        with self._lock:
            if changes and self.usable:
                # Notice an ended connection before sending. Afterwards, the outcome would be unknown.
                try:
                    self._take_what_has_arrived()
                except (OSError, EOFError):
                    self.close()
            if not self.usable:
                raise errors.NotReady("the connection to the leader has ended")
            self._deadline, self._led_at = deadline, time.monotonic()
            try:
                yield
            except errors.DbAccessorError:
                raise
            except (OSError, EOFError, wire.ProtocolError) as error:
                self.close()
                if isinstance(error, wire.TooLarge):
                    raise errors.Refused(str(error)) from error
                raise (errors.Indefinite if changes else errors.NotReady)(f"{self.name}: {error}") from error
            except BaseException:
                self.close()
                raise
            finally:
                self.used_at = time.monotonic()

    def _send(self, data: bytes) -> None:
        rest, self._unsent = memoryview(self._unsent + data), b""
        while rest:
            try:
                rest = rest[self._stream.send(rest[:_CHUNK_BYTES]) :]
            except TimeoutError:
                self._check_slow()

    def _receive(self) -> wire.Response:
        while True:
            if (response := self._decoder.next()) is None:
                try:
                    self._read()
                except TimeoutError:
                    self._check_slow()
            elif self._unread_beats:
                self._unread_beats -= 1
            else:
                return response

    def _read(self) -> None:
        if not (data := self._stream.recv(_CHUNK_BYTES)):
            raise EOFError("the node ended the connection")
        self._decoder.feed(data)

    def _take_what_has_arrived(self) -> None:
        readable = select.poll()
        readable.register(self._stream, select.POLLIN)
        while readable.poll(0):
            self._read()

    def _check_slow(self) -> None:
        if time.monotonic() >= self._deadline:
            raise TimeoutError("no answer in time")
        if (leader := self._find_leader()) == self.name:
            self._led_at = time.monotonic()
        elif leader or time.monotonic() - self._led_at > _LEADERLESS_SECONDS:
            raise ConnectionAbortedError(f"it does not answer, and {leader or 'no member'} leads")

    def _expect(self, response: wire.Response, expected: type[_R], *, changes: bool = False) -> _R:
        if isinstance(response, expected):
            return response
        if not isinstance(response, wire.Failure):
            raise wire.ProtocolError(f"{type(response).__name__} came instead of {expected.__name__}")
        if errors.spoils_connection(response.code):
            self.close()
        raise errors.from_failure(response.code, response.message, changes=changes)

    def _read_rows(self) -> Rows:
        rows: list[tuple[Value, ...]] = []
        while True:
            answer = self._receive()
            if isinstance(answer, wire.Failure) and answer.message == NO_COLUMNS:
                return NO_ROWS
            part = self._expect(answer, wire.RowsPart)
            rows += part.rows
            if part.done:
                return Rows(part.columns, tuple(rows))
            if not part.rows:
                self.close()
                raise widerows.too_long()
            if time.monotonic() >= self._deadline:
                raise TimeoutError("the result did not end in time")
