"""A client's connection to one node, with one method for each request.

`dbaccessor.dqlite.channel` sends the requests, and decides which errors end the connection. Only
`dbaccessor.member.leader.changegate` changes members and roles.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from dbaccessor import errors
from dbaccessor.dqlite import batch, statements, wire
from dbaccessor.dqlite.channel import Channel, encode
from dbaccessor.dqlite.parameters import Parameters
from dbaccessor.dqlite.results import Result, Rows, Sink, read_rows
from dbaccessor.dqlite.statements import Statement
from dbaccessor.dqlite.wire import Member, RequestType, Role, Value
from dbaccessor.dqlite.workarounds import interrupts, widerows
from dbaccessor.dqlite.workarounds.widerows import Width

__all__ = ["Connection", "Member", "Role", "Value"]

LEADER = wire.Request(RequestType.LEADER, (0,))
MEMBERS = wire.Request(RequestType.CLUSTER, (1,))
# An empty statement that tests leadership: it needs an open database, and a node that steps down closes its databases.
STILL_LEADS = wire.Request(RequestType.EXEC_SQL, (0, ""))
KEEP_PAGES = wire.Request(RequestType.EXEC_SQL, (0, "PRAGMA cache_spill = OFF"))
# The protocol does not say whether a transaction is open. But if one is, BEGIN fails with these words.
PROBE_TRANSACTION = wire.Request(RequestType.EXEC_SQL, (0, "BEGIN"))
IN_TRANSACTION = "within a transaction"
# Some pragmas answer from the connection's cached schema, which lacks what other connections have created.
READ_SCHEMA = "SELECT 1 FROM sqlite_schema LIMIT 1"
_MARKS = {"BEGIN IMMEDIATE": wire.LOCKS, "COMMIT": wire.UNLOCKS, "ROLLBACK": wire.UNLOCKS}


class Question:
    """A query that is checked and encoded once, and can be sent any number of times.

    Raises Refused if the statement could change anything.
    """

    def __init__(self, sql: str, params: Parameters = ()) -> None:
        self.statement = statements.read(sql)
        if self.statement.kind is not statements.Kind.READ:
            raise errors.Refused(f"{self.statement.verb} is not a query: run it with execute()")
        self.sql = sql
        self.params = self.statement.bind(params)
        self.request = _encode_query(sql, self.params)


class Connection(Channel):
    """`name` is the node's raft name. `dialled_as` is the caller's cluster and epoch at the time of connecting.

    `token` is the one in the connection's Hello (`dbaccessor.dqlite.workarounds.interrupts`), or 0.
    """

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        deadline_seconds: float,
        name: str = "",
        dialled_as: object = None,
        token: int = 0,
    ) -> None:
        super().__init__(reader, writer, deadline_seconds)
        self.name = name
        self.dialled_as = dialled_as
        self._token = token
        self._is_enlarged = False
        # HELLO has no response, so only the first request will show whether a node is at the other end.
        writer.write(wire.HELLO)

    async def __aenter__(self) -> Connection:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self.usable:
            super().close()
            interrupts.abandon(self._token, self._loop)  # If the node is in another process, its proxy does this.

    async def allow_interrupts(self, *, writes: bool = False, deadline_seconds: float | None = None) -> None:
        """Let the node interrupt a running statement when this connection ends. Without `writes`, never write on it.

        With `writes`, the node also ends a transaction that grows too large. `allow_partial_rollback` would undo that.
        """
        if self._token:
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
        if statement.kind is statements.Kind.READ or statement.returning:
            raise errors.Refused(f"{statement.verb} yields rows: run it with query(), not execute()")
        request = wire.Request(RequestType.EXEC_SQL, (0, statement.sql), statement.bind(params), _MARKS.get(sql, 0))
        return Result.of(statement, await self.ask(request, wire.Result, deadline_seconds, changes=True))

    async def execute_returning(self, sql: str, params: Parameters, *, deadline_seconds: float | None = None) -> Result:
        """Run a write that has RETURNING. Call this only in a transaction: an error says that nothing was committed."""
        statement = statements.read(sql)
        values = statement.bind(params)
        await self._narrow(statement, deadline_seconds)
        # It goes as a query, because as EXEC_SQL it would abort the node. An empty statement then reports the counts.
        rows = await self._rows(_encode_query(sql, values), deadline_seconds)
        return Result.of(statement, await self.ask(STILL_LEADS, wire.Result, deadline_seconds), rows)

    async def is_in_transaction(self, *, deadline_seconds: float | None = None) -> bool:
        """Return whether SQLite has kept the transaction after an error. If not, this begins an empty one."""
        try:
            await self.ask(PROBE_TRANSACTION, wire.Result, deadline_seconds)
        except errors.Refused as error:
            return IN_TRANSACTION in str(error)
        return False

    async def disable_foreign_keys(self, *, deadline_seconds: float | None = None) -> None:
        """Switch foreign keys off for this connection. SQLite ignores this inside a transaction."""
        request = wire.Request(RequestType.EXEC_SQL, (0, "PRAGMA foreign_keys = OFF"))
        await self.ask(request, wire.Result, deadline_seconds)

    async def set_application_id(self, number: int, *, deadline_seconds: float | None = None) -> None:
        """Write `number` into the application id field of the database's header. SQLite itself ignores this field."""
        request = wire.Request(RequestType.EXEC_SQL, (0, f"PRAGMA application_id = {number:d}"))
        await self.ask(request, wire.Result, deadline_seconds, changes=True)

    async def query(self, sql: str, params: Parameters = (), *, deadline_seconds: float | None = None) -> Rows:
        """Run one statement that only reads. Return its rows once all of them have arrived."""
        return await self.answer(Question(sql, params), deadline_seconds=deadline_seconds)

    async def answer(self, question: Question, *, deadline_seconds: float | None = None) -> Rows:
        """Send a prepared question, and return its rows as `query` does."""
        request, columns = await self._request_for(question, deadline_seconds)
        rows = await self._rows(request, deadline_seconds)
        return rows if columns is None else Rows(columns, rows.rows)

    async def stream(self, question: Question, sink: Sink, *, deadline_seconds: float) -> tuple[str, ...]:
        """Pass the rows to `sink` as they arrive, and return the column names. Until then, the query can fail."""
        request, columns = await self._request_for(question, deadline_seconds)
        rows = await self._rows(request, deadline_seconds, sink)
        return columns or rows.columns

    async def _rows(self, request: bytes, deadline_seconds: float | None, sink: Sink | None = None) -> Rows:
        async with self.conversation(False, deadline_seconds):
            self.send(request)
            return await read_rows(self, sink)

    async def _request_for(self, question: Question, seconds: float | None) -> tuple[bytes, tuple[str, ...] | None]:
        if question.statement.verb == "PRAGMA":
            await self._rows(_encode_query(READ_SCHEMA, ()), seconds)
        sql, columns = await self._narrow(question.statement, seconds)
        return question.request if columns is None else _encode_query(sql, question.params), columns

    async def _narrow(self, statement: Statement, seconds: float | None) -> tuple[str, tuple[str, ...] | None]:
        """Return what `widerows.narrow` returns. Send only those requests of `widerows` that the statement needs."""
        if statement.width is not Width.FITS and not self._is_enlarged:
            await self._rows(_encode_query(widerows.ENLARGE, ()), seconds)
            self._is_enlarged = True
        if statement.width in (Width.FITS, Width.MANY):
            return statement.sql, None
        try:
            described = (await self._rows(_encode_query(widerows.QUERY, (statement.sql,)), seconds)).scalar()
        except errors.Refused as error:  # A node of an earlier version lacks the function.
            if statement.width is Width.EXCEEDS:
                raise widerows.too_long() from error
            return statement.sql, None
        return widerows.narrow(statement.sql, described, is_query=not statement.returning)

    async def answer_as_leader(
        self, question: Question, sent: Callable[[], None], *, deadline_seconds: float | None = None
    ) -> tuple[Rows | errors.Refused, tuple[Member, ...]]:
        """Return the rows of `question` and the members, both read while this node led.

        This takes one round trip. `sent` is called as soon as the requests are sent. If the node refuses the statement,
        return the Refused error in place of the rows. Raises what `still_leads` raises.
        """
        request, columns = await self._request_for(question, deadline_seconds)
        async with self.conversation(False, deadline_seconds):
            # The node lists the members first, and then runs the query, which fails if the node has stepped down.
            self.send(encode(MEMBERS) + request)
            sent()
            self.querying = True
            members = await self.receive()
            if not isinstance(members, wire.Members):
                self.close()
            told = self.expect(members, wire.Members, changes=False).members
            try:
                rows = await read_rows(self)
                return rows if columns is None else Rows(columns, rows.rows), told
            except errors.Refused as refused:
                if not self.usable:
                    raise
                return refused, told

    async def still_leads(self, *, deadline_seconds: float | None = None) -> None:
        """Raise NotReady or NotLeader unless this node has led without a break since `open_database`.

        This is only the node's own view: a node that was paused or cut off may not know yet that another node leads.
        """
        await self.ask(STILL_LEADS, wire.Result, deadline_seconds)

    async def group(
        self, write: str, ask: str, argument: str, *, deadline_seconds: float | None = None
    ) -> tuple[Result, Rows]:
        """Commit `write` and the query `ask` in one transaction. Return the results of both. See `batch.commit`."""
        ask, _ = await self._narrow(statements.read(ask), deadline_seconds)
        return await batch.commit(self, write, ask, argument, deadline_seconds)


def _encode_query(sql: str, values: tuple[Value, ...]) -> bytes:
    return encode(wire.Request(RequestType.QUERY_SQL, (0, sql), values))
