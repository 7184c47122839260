"""Surrounds a statement with the requests that ensure that its result has the right columns. No I/O.

Each connection of the node compiles statements with its cached schema. SQLite notices another connection's migration
only when a statement opens a table. That is too late in three cases:

- libdqlite has already taken the column names, so the rows of `SELECT *` get the names of the old table.
- The statement does not compile with the old schema, for example an INSERT with a value for a new column.
- The statement opens no table, like most pragmas, or the query of a view of constants.

REFRESH is therefore sent before the statement, in the same round trip. Within a transaction, the schema then stays
fixed. To save a response, a write transaction refreshes the schema in the request that takes the write lock, and a
query carries the REFRESHES mark instead. Outside a transaction, a query whose columns depend on
the schema runs between HOLD and RELEASE.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import MEMBERS, Call, encode_query
from dbaccessor.dqlite.protocol.results import Result, Sink
from dbaccessor.dqlite.protocol.upserts import PreviousRowid
from dbaccessor.dqlite.protocol.wire import Member
from dbaccessor.dqlite.protocol.wire_connection import WireConnection
from dbaccessor.sql import result_columns
from dbaccessor.sql.statements import Kind

type Requests = tuple[bytes, ...]


def _requests(*statements: str) -> Requests:
    """Encode each statement as a separate request. libdqlite would make a combined one wait for an open writer."""
    return tuple(wire.encode(wire.Request(wire.RequestType.EXEC_SQL, (0, sql))) for sql in statements)


REFRESH_SQL: Final = "SELECT 1 FROM sqlite_schema LIMIT 0"
REFRESH: Final = _requests(REFRESH_SQL)
LOCK_SQL: Final = f"BEGIN IMMEDIATE; {REFRESH_SQL}"
LOCK: Final = wire.encode(wire.Request(wire.RequestType.EXEC_SQL, (0, LOCK_SQL), header_flag=wire.LOCKS))
# Unlike BEGIN, a savepoint also works within a transaction.
HOLD: Final = _requests("SAVEPOINT one_schema", REFRESH_SQL)
RELEASE: Final = _requests("RELEASE one_schema")[0]
LIST_MEMBERS: Final = wire.encode(MEMBERS)


def ask_for_types(call: Call) -> bytes:
    """Return the request for the declared types of a statement's columns, or nothing if it does not want them."""
    return encode_query(result_columns.TYPES_QUERY, (call.sql,)) if call.statement.wants_types else b""


async def run_between(
    connection: WireConnection,
    before: Requests,
    call: Call,
    after: bytes,
    sink: Sink | None,
    sent: Callable[[], None] | None,
    previous_rowid: PreviousRowid,
) -> tuple[Result | errors.DbAccessorError, tuple[Member, ...]]:
    """Return the statement's outcome, and with `sent` also the members. Call this inside a conversation.

    The requests `before` must succeed, and so must `after`, which is one request or empty. `sent` is called once the
    statement is sent.
    """
    request = call.request
    if before is REFRESH and call.statement.kind is Kind.READ:
        request = wire.with_header_flag(request, wire.REFRESHES)
        before = ()
    rowid_query = previous_rowid.query_before(call.statement) if call.statement.wants_own_rowid else b""
    # The types query comes last. If it failed and ended the transaction, a write after it would autocommit.
    types_query = ask_for_types(call)
    # The node lists the members first, and then runs the query, which fails if the node has stepped down.
    connection.send_statement(
        (b"" if sent is None else LIST_MEMBERS) + b"".join(before) + rowid_query + request + types_query + after
    )
    members: tuple[Member, ...] = ()
    if sent is not None:
        sent()
        members = connection.expect(await connection.receive(), wire.Members, changes=False).members
    await _read_success(connection, before)
    rowid_value = (await connection.read_rows()).scalar() if rowid_query else None
    outcome: Result | errors.DbAccessorError
    try:
        outcome = await connection.read_result(call.statement, sink)
    except errors.DbAccessorError as error:
        if connection.querying or not connection.usable:
            raise
        outcome = error
    if rowid_query and isinstance(outcome, Result):
        outcome = previous_rowid.clear_if_stale(outcome, rowid_value)
    if types_query:
        outcome = await _read_types(connection, outcome)
    if after and not isinstance(release_response := await connection.receive(), wire.Result):
        result_of(outcome)  # The error that ended the transaction is more useful than "no such savepoint".
        connection.expect(release_response, wire.Result, changes=False)
    return outcome, members


async def _read_types(
    connection: WireConnection, outcome: Result | errors.DbAccessorError
) -> Result | errors.DbAccessorError:
    """Read the response to TYPES_QUERY, and add it to the statement's result."""
    rows: list[tuple[Any, ...]] = []  # Without a sink, this row would count as a part of a large result.
    await connection.read_rows(rows.extend)
    if not isinstance(outcome, Result):
        return outcome
    return outcome._with_types(result_columns.decode(rows[0][0]))


async def _read_success(connection: WireConnection, requests: Requests) -> None:
    for _ in requests:
        connection.expect(await connection.receive(), wire.Result, changes=False)


def result_of(outcome: Result | errors.DbAccessorError) -> Result:
    """Return `outcome` if it is a result, and raise it if it is an error."""
    if isinstance(outcome, errors.DbAccessorError):
        raise outcome
    return outcome
