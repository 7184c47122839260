"""Implements the requests that a client sends to a node, and interprets the responses. A driver does the I/O.

The requests are coroutines that only suspend in the driver's methods. `dbaccessor.dqlite.protocol.connection` is the
asyncio driver. `dbaccessor.client.sync.connection` blocks instead, so it needs no event loop.

Only `dbaccessor.member.leader.change_gate` changes members and roles.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Callable

from dbaccessor import errors
from dbaccessor.dqlite.protocol import pipeline, series, wire
from dbaccessor.dqlite.protocol.calls import LEADER, MEMBERS, STILL_LEADS, Call, Query, encode, encode_query
from dbaccessor.dqlite.protocol.results import Result, Rows, Sink
from dbaccessor.dqlite.protocol.upserts import PreviousRowid
from dbaccessor.dqlite.protocol.wire import Member, RequestType, Value
from dbaccessor.dqlite.protocol.wire_connection import WireConnection
from dbaccessor.sql import column_types, counters, statements, time_zone
from dbaccessor.sql.marks import Anchor
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.statements import Kind

# A leader of 0.11.0 does not report whether a transaction is open. If one is, BEGIN fails with the message below.
PROBE_TRANSACTION = wire.Request(RequestType.EXEC_SQL, (0, "BEGIN"))
IN_TRANSACTION = "within a transaction"
_ROLLBACK = Call(statements.read("ROLLBACK"), ()).request
# These select the connection's thread pool on the node, and take the time zone. See engine/src/client_sql.c.
DECLARE_READER = f"SELECT {statements.TOKEN_FUNCTION}(?)"
DECLARE_WRITER = f"SELECT {statements.WRITER_TOKEN_FUNCTION}(?), {counters.FUNCTION}(0)"
PROTOCOL_QUERY = "SELECT ha_controller_protocol()"


class BaseConnection(WireConnection):
    """One connection to the node `name`. `caller_identity` is the caller's cluster and epoch when it connected."""

    def __init__(self, name: str, caller_identity: object) -> None:
        super().__init__()
        self.name = name
        self.caller_identity = caller_identity
        self.protocol = 0  # From 1 on, the node runs a series. A node of 0.11.0 does not.
        self.unshared: set[int] = set()  # Hashes of statements whose RETURNING rows did not fit in a mark.
        self.foreign_keys = True
        self.has_settings = False  # Whether a caller's pragma may have outlasted its transaction.
        self.anchor: Anchor | None = None  # The newest mark at the time `anchored_at`.
        self.anchored_at = 0.0
        self.expires_at = math.inf  # After this time, the pool closes the connection instead of reusing it.
        self.previous_rowid = PreviousRowid()
        self._time_zone: bytes | None = None  # The zone that the node uses. It is None until `prepare`.
        self._knows_schema = False  # Whether the schema was refreshed since the transaction began.

    async def prepare(self, database: str, *, writes: bool, deadline_seconds: float) -> None:
        """Open the database for a client's statements. After any error, the connection is closed."""
        try:
            await self.open_database(database, deadline_seconds=deadline_seconds)
            await self._declare(DECLARE_WRITER if writes else DECLARE_READER, deadline_seconds)
        except BaseException:
            self.close()
            raise

    async def update_session(self, deadline_seconds: float | None) -> None:
        if self._time_zone is not None and self._time_zone != time_zone.current():
            try:
                await self._declare(DECLARE_READER, deadline_seconds)  # A writer remains a writer.
            except BaseException:
                self.close()
                raise

    async def _declare(self, sql: str, deadline_seconds: float | None) -> None:
        zone = time_zone.current()
        async with self.conversation(deadline_seconds, changes=False):
            self.send(encode_query(sql, (zone,)) + encode_query(PROTOCOL_QUERY, ()))
            await self.read_rows()
            try:
                self.protocol = (await self.read_rows()).scalar()
            except errors.Refused as error:
                if error.code != errors.ERROR:  # That is "no such function".
                    raise
        self._time_zone = zone

    async def leader(self, *, deadline_seconds: float | None = None) -> tuple[int, str] | None:
        """Return the id and name of the leader that this node knows, or None. Only voters know the leader."""
        response = await self.ask(LEADER, wire.Server, deadline_seconds)
        return (response.dqlite_id, response.name) if response.dqlite_id and response.name else None

    async def cluster(self, *, deadline_seconds: float | None = None) -> tuple[Member, ...]:
        """Return the members in this node's log. A follower's list may be out of date."""
        return (await self.ask(MEMBERS, wire.Members, deadline_seconds)).members

    async def leader_and_members(self) -> tuple[tuple[int, str] | None, tuple[Member, ...]]:
        async with self.conversation(None, changes=False):
            self.send(encode(LEADER) + encode(MEMBERS))
            first = await self.receive()
            second = await self.receive()
            leader = self.expect(first, wire.Server, changes=False)
            members = self.expect(second, wire.Members, changes=False).members
            return (leader.dqlite_id, leader.name) if leader.dqlite_id and leader.name else None, members

    async def transfer(self, dqlite_id: int, *, deadline_seconds: float | None = None) -> None:
        """Hand leadership over to another voter. Only the leader can do this."""
        await self.ask(wire.Request(RequestType.TRANSFER, (dqlite_id,)), wire.Empty, deadline_seconds, changes=True)

    async def open_database(self, name: str, *, deadline_seconds: float | None = None) -> None:
        """Open a database, and create it if it is missing. A connection can open only one database.

        Only the leader can do this.
        """
        if not statements.is_database_name(name):
            raise errors.Refused(
                f"{name!r} is not a valid database name: use up to 128 letters, digits, '.', '_' and '-', and do not"
                " end with -journal, -shm or -wal"
            )
        await self.ask(wire.Request(RequestType.OPEN, (name, 0, "")), wire.Empty, deadline_seconds)
        self.slow_log.database = name

    async def execute(self, sql: str, params: Parameters = (), *, deadline_seconds: float | None = None) -> Result:
        """Run one statement that yields no rows. Raises Refused, before anything is sent, for any other statement."""
        statement = statements.read(sql)
        if statement.kind is Kind.READ or statement.returning:
            raise errors.Refused(f"{statement.verb} returns rows: run it with query(), not execute()")
        values = statement.bind(params)
        takes_lock = statement.sql == "BEGIN IMMEDIATE"
        request = pipeline.LOCK if takes_lock else self._for_leader(Call(statement, values)).request
        if statement.kind is Kind.CONTROL:
            self._knows_schema = False
            self.previous_rowid.forget_schema()
        async with self.conversation(deadline_seconds, changes=True):
            self.send(request)
            counts = self.expect(await self.receive(), wire.Result, changes=True)
            self._knows_schema |= takes_lock
            return Result.of(statement, counts)

    async def lock_and_query(self, query: bytes, *, deadline_seconds: float) -> Rows | errors.Refused:
        """Take the write lock and run a short internal query in one round trip. Return its rows or its error."""
        self._knows_schema = False
        self.previous_rowid.forget_schema()
        async with self.conversation(deadline_seconds, changes=True):
            self.send(pipeline.LOCK + query)
            lock_response = await self.receive()
            if isinstance(lock_response, wire.Failure):
                await self.receive()
            self.expect(lock_response, wire.Result, changes=True)
            self._knows_schema = True
            try:
                return await self.read_rows()
            except errors.Refused as error:
                return error
            except errors.DbAccessorError:
                self.close()  # The caller would otherwise keep a connection that may have the lock.
                raise

    def can_send_ahead(self, call: Call) -> bool:
        return self.protocol > 0 and not call.statement.wants_own_rowid

    async def begin_with(self, begin: wire.Request, *, deadline_seconds: float) -> None:
        """Send a request that begins a transaction, and loads the current schema."""
        self.previous_rowid.forget_schema()
        await self.ask(begin, wire.Result, deadline_seconds, changes=True)
        self._knows_schema = True

    async def lock_and_send(
        self, call: Call, sent: Callable[[], None], *, deadline_seconds: float, begin: bytes = pipeline.LOCK
    ) -> None:
        """Take the write lock, and send the first statement with that request. Call `answer_as_leader` next.

        `sent` is called as soon as the requests have been sent. If this fails, the statement has had no effect.
        """
        self._knows_schema = False
        self.previous_rowid.forget_schema()
        async with self.conversation(deadline_seconds, changes=True):
            types_query = pipeline.ask_for_types(call)
            self.sent_ahead = pipeline.LIST_MEMBERS + call.request + types_query
            request = wire.with_header_flag(call.request, wire.FOLLOWS_LOCK)
            self.send(begin + pipeline.LIST_MEMBERS + request + types_query)
            sent()
            lock_response = await self.receive()
            if isinstance(lock_response, wire.Failure):
                for _ in range(3 if call.statement.returning else 2):
                    await self.receive()
                while types_query and isinstance(part := await self.receive(), wire.RowsPart) and not part.done:
                    pass
                self.sent_ahead = b""
            self.expect(lock_response, wire.Result, changes=True)
            self._knows_schema = True

    async def query_around_rollback(self, query: bytes, deadline_seconds: float) -> tuple[Value, Value]:
        """Roll back a read transaction, and return a short query's value from before and after, in one round trip."""
        self._knows_schema = False
        async with self.conversation(deadline_seconds, changes=False):
            try:
                self.send(query + _ROLLBACK + query)
                before = await self.read_rows()
                self.expect(await self.receive(), wire.Result, changes=False)
                after = await self.read_rows()
            except BaseException:
                self.close()  # Responses may still be pending.
                raise
        return before.scalar(), after.scalar()

    async def run(self, call: Call, *, deadline_seconds: float | None = None) -> Result:
        """Run a statement in the transaction that `execute` has begun. The rows are in `Result.returned`."""
        outcome, _ = await self._perform(call, deadline_seconds, in_transaction=True)
        return pipeline.result_of(outcome)

    async def commit_and_query(
        self, commit: wire.Request, sql: str, values: tuple[Value, ...], deadline_seconds: float
    ) -> tuple[wire.Result, Rows]:
        """Send a committing request followed by a short internal query. Return both results."""
        data = encode(commit) + encode_query(sql, values)
        async with self.conversation(deadline_seconds, changes=True, is_statement=True):
            self.send(data)
            commit_response = await self.receive()
            if isinstance(commit_response, wire.Failure):
                await self.receive()
            counts = self.expect(commit_response, wire.Result, changes=True)
            try:
                return counts, await self.read_rows()
            except errors.DbAccessorError as error:
                raise errors.Indefinite(f"the result of a commit did not arrive: {error}", code=error.code) from error

    async def is_in_transaction(self, *, deadline_seconds: float | None = None) -> bool:
        """Return whether the transaction is still open after an error. If it is not, this may begin an empty one."""
        if self.protocol:
            return (await self.ask(series.EMPTY, wire.Steps, deadline_seconds)).is_in_transaction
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
        """Reset any pragmas that the connection's previous user has set."""
        if self.has_settings:
            await self.ask_rows(encode_query("PRAGMA secure_delete = FAST", ()), deadline_seconds)
            self.has_settings = False

    async def set_application_id(self, number: int, *, deadline_seconds: float | None = None) -> None:
        """Write `number` into the application id field of the database's header. SQLite itself ignores this field."""
        request = wire.Request(RequestType.EXEC_SQL, (0, f"PRAGMA application_id = {number:d}"))
        await self.ask(request, wire.Result, deadline_seconds, changes=True)

    async def query(self, sql: str, params: Parameters = (), *, deadline_seconds: float | None = None) -> Rows:
        """Run one statement that only reads. Return its rows once all of them have arrived."""
        return await self.answer(Query(sql, params), deadline_seconds=deadline_seconds)

    async def answer(self, query: Query, *, deadline_seconds: float | None = None) -> Rows:
        """Send a prepared query, and return its rows as `query` does."""
        outcome, _ = await self._perform(query, deadline_seconds)
        return pipeline.result_of(outcome).returned

    async def stream(self, query: Query, sink: Sink, *, deadline_seconds: float) -> tuple[str, ...]:
        """Pass the rows to `sink` as they arrive, and return the column names. Until then, the query can fail."""
        outcome, _ = await self._perform(query, deadline_seconds, sink=sink)
        return pipeline.result_of(outcome).returned.columns

    def _for_leader(self, call: Call) -> Call:
        """Keep a leader of 0.11.0 from creating a column whose values it would convert. Raises Refused."""
        if self.protocol or call.statement.verb not in ("CREATE", "ALTER"):
            return call
        return Call(dataclasses.replace(call.statement, sql=column_types.rewrite(call.sql)), call.params)

    async def _perform(
        self,
        call: Call,
        seconds: float | None,
        *,
        in_transaction: bool = False,
        sink: Sink | None = None,
        sent: Callable[[], None] | None = None,
    ) -> tuple[Result | errors.DbAccessorError, tuple[Member, ...]]:
        """Run a statement, surrounded by the `pipeline` requests that it needs. With `sent`, also return the members.

        An error that leaves the connection usable is returned instead of raised. Any exception closes the connection.
        """
        call = self._for_leader(call)
        statement = call.statement
        self.slow_log.begin_statement(call.sql)
        self.has_settings |= statement.changes_setting
        before: pipeline.Requests = ()
        after = b""
        if statement.has_implicit_columns and statement.kind is Kind.READ and not in_transaction:
            before = pipeline.HOLD
            after = pipeline.RELEASE
        elif statement.uses_schema and not (in_transaction and self._knows_schema):
            before = pipeline.REFRESH
        if statement.verb in ("CREATE", "ALTER", "ROLLBACK"):
            self.previous_rowid.forget_schema()
        async with self.conversation(seconds, changes=False, is_statement=True):
            try:
                outcome_and_members = await pipeline.run_between(
                    self, before, call, after, sink, sent, self.previous_rowid
                )
                self._knows_schema |= bool(before)
            except BaseException:
                self.close()
                raise
        return outcome_and_members

    async def answer_as_leader(
        self,
        query: Call,
        sent: Callable[[], None],
        *,
        in_transaction: bool = False,
        deadline_seconds: float | None = None,
    ) -> tuple[Result | errors.Refused, tuple[Member, ...]]:
        """Return the result of `run` and the members, both read while this node was the leader.

        This takes one round trip. `sent` is called as soon as the requests have been sent. If the node rejects the
        statement, the Refused error is returned in place of the result. Raises the same errors as `still_leads`.
        """
        outcome, members = await self._perform(query, deadline_seconds, in_transaction=in_transaction, sent=sent)
        return outcome if isinstance(outcome, errors.Refused) else pipeline.result_of(outcome), members

    async def still_leads(self, *, deadline_seconds: float | None = None) -> None:
        """Raise NotReady or NotLeader unless this node has been the leader continuously since `open_database`.

        This is only the node's own view. A node that was paused or partitioned may not know about a new leader yet.
        """
        await self.ask(STILL_LEADS, wire.Result, deadline_seconds)
