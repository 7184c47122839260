"""Every request to a node, and the meaning of every answer. No I/O: a driver carries the bytes.

The requests are coroutines that wait only in the driver's methods. The driver for asyncio is
`dbaccessor.dqlite.connection`. `dbaccessor.blocking.link` blocks instead, so there they need no event loop.

A passed deadline, a lost connection, an invalid response or a cancelled caller leaves the connection in an unknown
state. It then closes for good. The caller gets NotReady if the request could not have changed anything, and Indefinite
if it could. Only `dbaccessor.member.leader.changegate` changes members and roles.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from dbaccessor import errors
from dbaccessor.dqlite import counters, one_schema, statements, wire
from dbaccessor.dqlite.content import nultext
from dbaccessor.dqlite.content.marks import Anchor
from dbaccessor.dqlite.parameters import Parameters
from dbaccessor.dqlite.results import NO_COLUMNS, NO_ROWS, Result, Rows, Sink, TypedResult
from dbaccessor.dqlite.statements import Kind, Statement
from dbaccessor.dqlite.wire import Member, RequestType, Value
from dbaccessor.dqlite.workarounds import interrupts, widerows
from dbaccessor.dqlite.workarounds.widerows import Width

LEADER = wire.Request(RequestType.LEADER, (0,))
MEMBERS = wire.Request(RequestType.CLUSTER, (1,))
# An empty statement that tests leadership: it needs an open database, and a node that steps down closes its databases.
STILL_LEADS = wire.Request(RequestType.EXEC_SQL, (0, ""))
KEEP_PAGES = wire.Request(RequestType.EXEC_SQL, (0, "PRAGMA cache_spill = OFF"))
# The protocol does not say whether a transaction is open. But if one is, BEGIN fails with these words.
PROBE_TRANSACTION = wire.Request(RequestType.EXEC_SQL, (0, "BEGIN"))
IN_TRANSACTION = "within a transaction"
_MARKS = {"BEGIN IMMEDIATE": wire.LOCKS, "COMMIT": wire.UNLOCKS, "ROLLBACK": wire.UNLOCKS}

_MEMBERS, _COUNTS = wire.encode(MEMBERS), wire.encode(STILL_LEADS)
# libdqlite's error for a write with RETURNING that was sent as EXEC_SQL. After this error the connection still holds
# the write lock, so `expect` closes it.
_ROWS_YIELDED = "rows yielded"

# A statement that has run this long may be what has ended its leader. A wait for the write lock takes at most 1 s.
SLOW_STATEMENT_SECONDS = 1.5

_R = TypeVar("_R", bound=wire.Response)


class Call:
    """A statement with its values, which is encoded once, and can be sent any number of times. Raises Refused."""

    def __init__(self, statement: Statement, values: tuple[Value, ...]) -> None:
        self.statement = statement
        self.params = values
        self.sql = statement.sql
        if statement.kind is Kind.READ:
            self.request = _encode_query(self.sql, values)
        elif statement.returning:
            # It goes as a query, because as EXEC_SQL it would abort the node. An empty statement reports the counts.
            self.request = _encode_query(self.sql, values) + _COUNTS
        else:
            self.request = encode(wire.Request(RequestType.EXEC_SQL, (0, self.sql), values, _MARKS.get(self.sql, 0)))


class Question(Call):
    """A query. Raises Refused if the statement could change anything."""

    def __init__(self, sql: str, params: Parameters = ()) -> None:
        statement = statements.read(sql)
        if statement.kind is not Kind.READ:
            raise errors.Refused(f"{statement.verb} is not a query: run it with execute()")
        super().__init__(statement, statement.bind(params))


class _Plan(NamedTuple):
    """The request for a call. If it renames the columns, `columns` has their real names."""

    request: bytes
    columns: tuple[str, ...] | None = None
    declared_types: tuple[str, ...] | None = None


class Exchange:
    """One connection to the node `name`. `dialled_as` is the caller's cluster and epoch at the time of connecting.

    `token` is the one in the connection's Hello (`dbaccessor.dqlite.workarounds.interrupts`), or 0. Call `send`,
    `receive`, `expect`, `read_rows` and `read_result` inside a `conversation`.
    """

    failures: tuple[type[Exception], ...] = (OSError, EOFError, wire.ProtocolError)
    """What `send` and `receive` raise if the connection fails."""

    def __init__(self, name: str, dialled_as: object, token: int) -> None:
        self.name = name
        self.dialled_as = dialled_as
        self.usable = True  # Once it is False, it stays False.
        self.is_late = False  # Whether a request's deadline has closed the connection.
        self.querying = False  # Whether the node may still have to send parts of a response.
        self.queries_behind = False  # Whether queries are sent behind the present request.
        self.begins_apart = False  # libdqlite 1.18.1 refuses parameters in a request with several statements.
        self.foreign_keys = True
        self.has_settings = False  # Whether a caller's pragma may have outlasted its transaction.
        self.anchor: Anchor | None = None  # The newest mark at the time `anchored_at`.
        self.anchored_at = 0.0
        self.asked_at = 0.0  # When the present request began.
        self.led_at = 0.0  # The last moment at which the node is known to have led.
        self._token = token
        self._only_reads = False
        self._is_enlarged = False
        self._knows_schema = False  # Whether the schema was refreshed since the transaction began.

    # A driver has the next six methods, and may replace the two after them.

    async def reserve(self, changes: bool, deadline_seconds: float | None) -> None:
        """Wait until no other request is pending, and start the deadline. Close a connection that has ended."""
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

    def check_result_size(self) -> None:
        """Raise Refused if the rows that have arrived are too many to keep in memory."""

    def conversation(
        self, changes: bool, deadline_seconds: float | None, *, is_statement: bool = False
    ) -> _Conversation:
        """Reserve the connection for one request and its whole response.

        Set `changes` if the request may commit something, and `is_statement` if it runs a caller's SQL.
        """
        return _Conversation(self, changes, deadline_seconds, is_statement)

    async def ask(
        self, request: wire.Request, expected: type[_R], deadline_seconds: float | None, *, changes: bool = False
    ) -> _R:
        """Reserve the connection, send one request and return its response. Raises DbAccessorError."""
        data = encode(request)
        async with self.conversation(changes, deadline_seconds):
            self.send(data)
            return self.expect(await self.receive(), expected, changes=changes)

    def expect(self, response: wire.Response, expected: type[_R], *, changes: bool) -> _R:
        """Return the response if it is of the `expected` type. Otherwise raises the node's error, or ProtocolError.

        Closes the connection if the error leaves the connection in an unknown state.
        """
        if isinstance(response, expected):
            return response
        if not isinstance(response, wire.Failure):
            raise wire.ProtocolError(f"{type(response).__name__} came instead of {expected.__name__}")
        error = errors.from_failure(response.code, response.message, changes=changes)
        if errors.spoils_connection(response.code) or _ROWS_YIELDED in response.message:
            self.close()
        raise error

    async def read_rows(self, sink: Sink | None = None) -> Rows:
        """Return all rows of the query that was sent. With `sink`, pass them to it instead, however many they are."""
        self.querying = True
        rows: list[tuple[Value, ...]] = []
        while True:
            answer = await self.receive()
            if isinstance(answer, wire.Failure) and answer.message == NO_COLUMNS:
                self.querying = False
                return NO_ROWS
            if isinstance(answer, wire.Failure) and answer.code == errors.INTERRUPT:
                answer = await self._find_cause(answer)
            self.querying = isinstance(answer, wire.RowsPart) and not answer.done
            part = self.expect(answer, wire.RowsPart, changes=False)
            (sink or rows.extend)(part.rows)
            if part.done:
                return Rows(part.columns, tuple(rows))
            self.led_at = self.now()
            if not part.rows:
                # If the column names do not fit into a page, the node repeats this empty part for ever.
                self.querying = False
                self.close()
                raise widerows.too_long()
            if sink is None:
                try:
                    self.check_result_size()
                except errors.Refused:
                    self.close()
                    raise

    async def _find_cause(self, failure: wire.Failure) -> wire.Failure:
        """Return READER_ENDED if the leader has ended this read, or else `failure`. Skips all pending responses."""
        if self._only_reads:
            self.send(_encode_query(interrupts.ASK_CAUSE, ()) + encode(LEADER))
            while not isinstance(answer := await self.receive(), wire.Server):
                if isinstance(answer, wire.Failure) and answer.code == errors.READER_ENDED:
                    failure = answer
        return failure

    async def prepare(self, database: str, *, writes: bool, deadline_seconds: float) -> None:
        """Open the database for a client's statements. After any error, the connection is closed."""
        try:
            await self.open_database(database, deadline_seconds=deadline_seconds)
            if writes:
                await self.allow_partial_rollback(deadline_seconds=deadline_seconds)
                await self._separate_rowids(deadline_seconds)
            await self.allow_interrupts(writes=writes, deadline_seconds=deadline_seconds)
        except BaseException:
            self.close()
            raise

    async def _separate_rowids(self, seconds: float) -> None:
        try:
            await self._rows(_encode_query(counters.SET_ROWID, (0,)), seconds)
        except errors.Refused as error:
            if counters.FUNCTION not in str(error):
                raise

    async def allow_interrupts(self, *, writes: bool = False, deadline_seconds: float | None = None) -> None:
        """Let the node interrupt a running statement when this connection ends. Without `writes`, never write on it.

        With `writes`, the node also ends a transaction that grows too large. `allow_partial_rollback` would undo that.
        """
        if self._token:
            self._only_reads = not writes
            with contextlib.suppress(errors.Refused):  # A node of an earlier version lacks the function.
                await self._rows(_encode_query(interrupts.query(writes=writes), (self._token,)), deadline_seconds)

    async def allow_partial_rollback(self, *, deadline_seconds: float | None = None) -> None:
        """Make it safe to go on after ROLLBACK TO or a failed statement, also on a node without `sqlitehooks`."""
        await self.ask(KEEP_PAGES, wire.Result, deadline_seconds)

    async def leader(self, *, deadline_seconds: float | None = None) -> tuple[int, str] | None:
        """Return the id and name of the leader that this node knows, or None. Only voters know the leader."""
        answer = await self.ask(LEADER, wire.Server, deadline_seconds)
        return (answer.dqlite_id, answer.name) if answer.dqlite_id and answer.name else None

    async def cluster(self, *, deadline_seconds: float | None = None) -> tuple[Member, ...]:
        """Return the members in this node's log. A node that does not lead may be behind."""
        return (await self.ask(MEMBERS, wire.Members, deadline_seconds)).members

    async def leader_and_members(self) -> tuple[tuple[int, str] | None, tuple[Member, ...]]:
        async with self.conversation(False, None):
            self.send(encode(LEADER) + encode(MEMBERS))
            first, second = await self.receive(), await self.receive()
            leader = self.expect(first, wire.Server, changes=False)
            members = self.expect(second, wire.Members, changes=False).members
            return (leader.dqlite_id, leader.name) if leader.dqlite_id and leader.name else None, members

    async def transfer(self, dqlite_id: int, *, deadline_seconds: float | None = None) -> None:
        """Hand leadership over to another voter. Only the leader can do this."""
        await self.ask(wire.Request(RequestType.TRANSFER, (dqlite_id,)), wire.Empty, deadline_seconds, changes=True)

    async def open_database(self, name: str, *, deadline_seconds: float | None = None) -> None:
        """Open a database, and create it if it is missing. A connection can open only one database.

        Only the leader can do this. With libdqlite 1.18.1, other nodes report success, but refuse the first statement.
        """
        if not statements.is_database_name(name):
            raise errors.Refused(
                f"{name!r} is no name for a database: up to 128 letters, digits, '.', '_' and '-',"
                " and no -journal, -shm or -wal at the end"
            )
        await self.ask(wire.Request(RequestType.OPEN, (name, 0, "")), wire.Empty, deadline_seconds)

    async def execute(self, sql: str, params: Parameters = (), *, deadline_seconds: float | None = None) -> Result:
        """Run one statement that yields no rows. Raises Refused, before anything is sent, for any other statement."""
        statement = statements.read(sql)
        if statement.kind is Kind.READ or statement.returning:
            raise errors.Refused(f"{statement.verb} yields rows: run it with query(), not execute()")
        call = Call(statement, statement.bind(params))
        if statement.kind is Kind.CONTROL:
            self._knows_schema = False
        async with self.conversation(True, deadline_seconds):
            self.send(call.request)
            answer = await self.receive()
            if isinstance(answer, wire.Failure) and answer.code == errors.ERROR and statement.verb == "COMMIT":
                answer = await self._find_cause(answer)
            return Result.of(statement, self.expect(answer, wire.Result, changes=True))

    async def run(self, call: Call, *, deadline_seconds: float | None = None) -> Result:
        """Run a statement in the transaction that `execute` has begun. The rows are in `Result.returned`."""
        outcome, _ = await self._perform(call, deadline_seconds, in_transaction=True)
        return _result(outcome)

    async def read_result(
        self, statement: Statement, columns: tuple[str, ...] | None = None, sink: Sink | None = None
    ) -> Result:
        rows = NO_ROWS
        if statement.kind is Kind.READ or statement.returning:
            try:
                rows = await self.read_rows(sink)
            except errors.DbAccessorError:
                if statement.returning and self.usable:
                    await self.receive()
                raise
        if statement.kind is Kind.READ:
            return Result(None, 0, rows if columns is None else Rows(columns, rows.rows))
        return Result.of(statement, self.expect(await self.receive(), wire.Result, changes=False), rows)

    async def commit_and_query(
        self, commit: wire.Request, sql: str, values: tuple[Value, ...], deadline_seconds: float
    ) -> Rows:
        """Send a request that commits, and one of our own short queries behind it. Return the query's rows."""
        data = encode(commit) + _encode_query(sql, values)
        async with self.conversation(True, deadline_seconds, is_statement=True):
            self.send(data)
            committed = await self.receive()
            if isinstance(committed, wire.Failure):
                await self.receive()
            self.expect(committed, wire.Result, changes=True)
            try:
                return await self.read_rows()
            except errors.DbAccessorError as error:
                raise errors.Indefinite(f"the result of a commit did not arrive: {error}", code=error.code) from error

    async def is_in_transaction(self, *, deadline_seconds: float | None = None) -> bool:
        """Return whether SQLite has kept the transaction after an error. If not, this begins an empty one."""
        try:
            await self.ask(PROBE_TRANSACTION, wire.Result, deadline_seconds)
        except errors.Refused as error:
            return self.usable and IN_TRANSACTION in str(error)
        return False

    async def set_foreign_keys(self, wanted: bool, *, deadline_seconds: float | None = None) -> None:
        """Switch foreign keys on or off. Call this outside a transaction, because SQLite ignores it inside one."""
        if wanted != self.foreign_keys:
            request = wire.Request(RequestType.EXEC_SQL, (0, f"PRAGMA foreign_keys = {wanted:d}"))
            await self.ask(request, wire.Result, deadline_seconds)
            self.foreign_keys = wanted

    async def reset_settings(self, *, deadline_seconds: float | None = None) -> None:
        """Undo the pragmas of the connection's last user."""
        if self.has_settings:
            await self._rows(_encode_query("PRAGMA secure_delete = FAST", ()), deadline_seconds)
            self.has_settings = False

    async def set_application_id(self, number: int, *, deadline_seconds: float | None = None) -> None:
        """Write `number` into the application id field of the database's header. SQLite itself ignores this field."""
        request = wire.Request(RequestType.EXEC_SQL, (0, f"PRAGMA application_id = {number:d}"))
        await self.ask(request, wire.Result, deadline_seconds, changes=True)

    async def query(self, sql: str, params: Parameters = (), *, deadline_seconds: float | None = None) -> Rows:
        """Run one statement that only reads. Return its rows once all of them have arrived."""
        return await self.answer(Question(sql, params), deadline_seconds=deadline_seconds)

    async def answer(self, question: Question, *, deadline_seconds: float | None = None) -> Rows:
        """Send a prepared question, and return its rows as `query` does."""
        outcome, _ = await self._perform(question, deadline_seconds)
        return _result(outcome).returned

    async def stream(self, question: Question, sink: Sink, *, deadline_seconds: float) -> tuple[str, ...]:
        """Pass the rows to `sink` as they arrive, and return the column names. Until then, the query can fail."""
        outcome, _ = await self._perform(question, deadline_seconds, sink=sink)
        return _result(outcome).returned.columns

    async def _rows(self, request: bytes, deadline_seconds: float | None) -> Rows:
        async with self.conversation(False, deadline_seconds):
            self.send(request)
            return await self.read_rows()

    async def _perform(
        self,
        call: Call,
        seconds: float | None,
        *,
        in_transaction: bool = False,
        sink: Sink | None = None,
        sent: Callable[[], None] | None = None,
    ) -> tuple[Result | errors.DbAccessorError, tuple[Member, ...]]:
        """Run a statement with the requests of `one_schema` around it. With `sent`, also return the members.

        An error is returned if the connection can go on after it. Any exception closes the connection.
        """
        statement = call.statement
        self.has_settings |= statement.changes_setting
        await self._enlarge_for(statement, seconds)
        before = after = b""
        if statement.needs_description and statement.kind is Kind.READ and not in_transaction:
            before = one_schema.HOLD
            after = one_schema.RELEASE
        elif statement.uses_schema and not (in_transaction and self._knows_schema):
            before = one_schema.REFRESH
        async with self.conversation(False, seconds, is_statement=True):
            try:
                self.queries_behind = statement.kind is Kind.READ or statement.returning
                answers = await self._run_between(before, call, after, sink, sent)
                self.queries_behind = False
                self._knows_schema |= bool(before)
            except BaseException:
                self.close()
                raise
        return answers

    async def _run_between(
        self, before: bytes, call: Call, after: bytes, sink: Sink | None, sent: Callable[[], None] | None
    ) -> tuple[Result | errors.DbAccessorError, tuple[Member, ...]]:
        """`before` and `after` are each one request that must succeed, or empty."""
        plan: _Plan | errors.Refused = _Plan(call.request)
        if call.statement.needs_description:
            plan = await self._plan(before, call)
            before = b""
        request = plan.request if isinstance(plan, _Plan) else b""
        # The node lists the members first, and then runs the query, which fails if the node has stepped down.
        self.send((b"" if sent is None else _MEMBERS) + before + request + after)
        members: tuple[Member, ...] = ()
        if sent is not None:
            sent()
            members = self.expect(await self.receive(), wire.Members, changes=False).members
        await self._read_success(before)
        outcome: Result | errors.DbAccessorError
        try:
            outcome = await self._read_planned(call.statement, plan, sink) if isinstance(plan, _Plan) else plan
        except errors.DbAccessorError as error:
            if self.querying or not self.usable:
                raise
            outcome = nultext.explain(error)
        if after and not isinstance(released := await self.receive(), wire.Result):
            _result(outcome)  # An error that has ended the transaction says more than "no such savepoint".
            self.expect(released, wire.Result, changes=False)
        return outcome, members

    async def _read_planned(self, statement: Statement, plan: _Plan, sink: Sink | None) -> Result:
        result = await self.read_result(statement, plan.columns, sink)
        if plan.declared_types is None:
            return result
        return TypedResult(result.last_insert_id, result.rows_affected, result.returned, plan.declared_types)

    async def _read_success(self, request: bytes) -> None:
        if request:
            self.expect(await self.receive(), wire.Result, changes=False)

    async def _plan(self, before: bytes, call: Call) -> _Plan | errors.Refused:
        """Ask the node for the statement's columns. Return what to send, or why nothing may be sent."""
        statement = call.statement
        queries = (widerows.QUERY, widerows.TYPES_QUERY) if statement.wants_types else (widerows.QUERY,)
        self.send(before + b"".join(_encode_query(query, (statement.sql,)) for query in queries))
        await self._read_success(before)
        names = await self._read_description()
        types = await self._read_description() if statement.wants_types else None
        try:
            sql, columns = _narrow(statement, names)
        except errors.Refused as refusal:
            return refusal
        request = call.request if columns is None else _encode_query(sql, call.params)
        return _Plan(request, columns, None if types is None else widerows.decode(types.scalar()))

    async def _read_description(self) -> Rows | None:
        """Return the answer to a query of `widerows`. None from a node of an earlier version, which lacks that."""
        try:
            return await self.read_rows()
        except errors.Refused as error:
            if widerows.FUNCTION not in str(error):
                raise
            return None

    async def _enlarge_for(self, statement: Statement, seconds: float | None) -> None:
        if statement.width is not Width.FITS and not self._is_enlarged:
            await self._rows(_encode_query(widerows.ENLARGE, ()), seconds)
            self._is_enlarged = True

    async def answer_as_leader(
        self, question: Call, sent: Callable[[], None], *, deadline_seconds: float | None = None
    ) -> tuple[Result | errors.Refused, tuple[Member, ...]]:
        """Return what `run` returns, and the members. Both were read while this node led.

        This takes one round trip. `sent` is called as soon as the requests are sent. If the node refuses the statement,
        return the Refused error in place of the rows. Raises what `still_leads` raises.
        """
        outcome, members = await self._perform(question, deadline_seconds, sent=sent)
        return outcome if isinstance(outcome, errors.Refused) else _result(outcome), members

    async def still_leads(self, *, deadline_seconds: float | None = None) -> None:
        """Raise NotReady or NotLeader unless this node has led without a break since `open_database`.

        This is only the node's own view: a node that was paused or cut off may not know yet that another node leads.
        """
        await self.ask(STILL_LEADS, wire.Result, deadline_seconds)

    async def vet_batch(self, write: str, ask: str, argument: str, deadline_seconds: float | None) -> str:
        """Return the text to send for the query `ask`. Raises Refused for what the protocol cannot carry."""
        _encode_query(max(write, ask, key=len), (argument,))
        statement = statements.read(ask)
        await self._enlarge_for(statement, deadline_seconds)
        if not statement.needs_description:
            return ask
        async with self.conversation(False, deadline_seconds):
            self.send(_encode_query(widerows.QUERY, (ask,)))
            names = await self._read_description()
        return _narrow(statement, names)[0]


def _narrow(statement: Statement, names: Rows | None) -> tuple[str, tuple[str, ...] | None]:
    """Return what `widerows.narrow` returns, with a guard against NUL where it is needed. Raises Refused."""
    if names is None:
        if statement.width is Width.EXCEEDS:
            raise widerows.too_long()
        if statement.may_yield_nul:
            raise nultext.refusal()
        return statement.sql, None
    narrowed = widerows.narrow(statement.sql, names.scalar(), is_query=not statement.returning)
    if statement.may_yield_nul and (columns := widerows.decode(names.scalar())):
        return nultext.guarded(statement.sql, len(columns)), columns
    return narrowed


def _result(outcome: Result | errors.DbAccessorError) -> Result:
    if isinstance(outcome, errors.DbAccessorError):
        raise outcome
    return outcome


class _Conversation(NamedTuple):
    """The context manager of `Exchange.conversation`.

    A generator would not do. After an exception within contextlib, the garbage collector would end it much later.
    """

    link: Exchange
    changes: bool
    deadline_seconds: float | None
    is_statement: bool

    async def __aenter__(self) -> None:
        await self.link.reserve(self.changes, self.deadline_seconds)
        self.link.asked_at = self.link.led_at = self.link.now()
        if not self.link.usable:
            self.link.release()
            raise errors.NotReady("the connection is closed")

    async def __aexit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        link = self.link
        is_complete = error is None or (isinstance(error, errors.DbAccessorError) and not link.querying)
        if not is_complete:
            link.close()
        link.release()
        if isinstance(error, link.failures):
            raise self._translate(error) from error

    def _translate(self, error: Exception) -> errors.DbAccessorError:
        if isinstance(error, wire.TooLarge) and not self.changes:
            return errors.Refused(str(error))
        kind = errors.Indefinite if self.changes else errors.NotReady
        # A leader that is frozen or cut off does not say that it leads, so the wait for its successor does not count.
        ran_seconds = self.link.led_at - self.link.asked_at
        if self.is_statement and ran_seconds >= SLOW_STATEMENT_SECONDS and not self.link.is_late:
            return kind(
                f"{self.link.explain(error)}; the statement had run for {ran_seconds:.0f} s and may have caused this,"
                " so it is not sent to the next leader: check it before you repeat it",
                code=errors.NOT_RESENT,
            )
        return kind(self.link.explain(error))


def _encode_query(sql: str, values: tuple[Value, ...]) -> bytes:
    return encode(wire.Request(RequestType.QUERY_SQL, (0, sql), values))


def encode(request: wire.Request) -> bytes:
    """Return the bytes of a request. Raises Refused if the protocol cannot carry it."""
    try:
        return wire.encode(request)
    except wire.ProtocolError as error:
        raise errors.Refused(str(error)) from error
