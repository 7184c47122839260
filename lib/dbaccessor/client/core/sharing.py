"""Asks the leader to commit one statement together with other pending writes (engine/src/shared_commit.c).

The response may be lost, so the commit mark must hold the entire outcome. For RETURNING, its `inserted` column is a
blob of NUL-separated parts: the rows' integers followed by the rowid, and then each column's name and declared type.

For example, with a time limit of 30 s, `INSERT INTO t (x) VALUES ('a'), ('b') RETURNING id` is sent as one request:

    BEGIN IMMEDIATE; SHARE 30000 INSERT INTO t (x) VALUES ('a'), ('b') RETURNING id;
    INSERT INTO schema_commit_mark VALUES (<number>, <id>, ha_controller_shared_count(), ha_controller_shared_outcome())

There is no COMMIT, because the node adds the other pending writes and then commits. If the new rows have the ids 7 and
8, the mark records 2 changes and the blob `7 8 8<NUL>id<NUL>INTEGER`, from which `read_result` rebuilds the result.
"""

from __future__ import annotations

import itertools
import math
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.client.core import marking
from dbaccessor.client.core.route import Route
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call, Query, encode
from dbaccessor.dqlite.protocol.results import Result, Rows
from dbaccessor.sql import tokens
from dbaccessor.sql.marks import Mark
from dbaccessor.sql.statements import Statement

# The node lets a request wait this long for the write lock.
LOCK_WAIT_SECONDS: Final = 1.0
# The node's code for rows that do not fit into a mark.
_SQLITE_FORMAT: Final = 24
_MAX_UNSHARED: Final = 1000
SHARING_FUNCTION: Final = "ha_controller_shared_outcome"  # See engine/src/shared_commit.c.
_COUNT_FUNCTION: Final = "ha_controller_shared_count"  # Unlike changes(), it includes the indirect changes.
_LAST_OUTCOME: Final = Query(f"SELECT {SHARING_FUNCTION}()")


def is_possible(connection: BaseConnection, statement: Statement) -> bool:
    return statement.counts_rows and hash(statement.sql) not in connection.unshared


async def commit(
    connection: BaseConnection,
    call: Call,
    mark: Mark,
    deadline_seconds: float,
    limit_seconds: float,
    *,
    preamble: wire.Request | None = None,
) -> wire.Result:
    """Commit the statement in one round trip, and return its mark's contents. An error leaves no transaction open.

    The node aborts the statement after `limit_seconds`, unless that is 0. If the counts have the `marking.UNCHANGED`
    flag, call `confirm_unchanged` next. A statement without RETURNING may have a `preamble`, whose response is ignored.
    """
    returning = call.statement.returning
    mark_sql = mark.insert(
        changed=f"{_COUNT_FUNCTION}()" if connection.protocol else "changes()",
        inserted=f"{SHARING_FUNCTION}()" if returning else "last_insert_rowid()",
        if_changed=mark.after is None,  # Within a chain, the next write needs this mark.
    )
    sql = f"BEGIN IMMEDIATE; SHARE {math.ceil(limit_seconds * 1000)} {_without_last_comment(call.sql)}; {mark_sql}"
    request = wire.Request(wire.RequestType.EXEC_SQL, (0, sql), call.params, wire.SHARES)
    connection.slow_log.begin_statement(call.sql)
    if returning:
        return await _commit_returning(connection, request, call, mark, deadline_seconds)
    data = (b"" if preamble is None else encode(preamble)) + encode(request)
    async with connection.conversation(deadline_seconds, changes=True, is_statement=True):
        connection.send(data)
        if preamble is not None:
            await connection.receive()
        return connection.expect(await connection.receive(), wire.Result, changes=True)


async def _commit_returning(
    connection: BaseConnection, request: wire.Request, call: Call, mark: Mark, deadline_seconds: float
) -> wire.Result:
    try:
        return await marking.commit_and_read_counts(connection, request, mark, deadline_seconds)
    except errors.Refused as error:
        if error.code == _SQLITE_FORMAT and len(connection.unshared) < _MAX_UNSHARED:
            connection.unshared.add(hash(call.sql))
        raise


async def confirm_unchanged(route: Route[Any], connection: BaseConnection, counts: wire.Result) -> wire.Result:
    """Confirm a write that changed nothing, and return what its mark would contain. Raises the errors of a query.

    No majority has seen that write, so a deposed leader may have answered it. A confirmed query on the same connection
    rules that out, because a node that steps down closes the connection's database.
    """
    deadline = route.wait_deadline()
    outcome = await route.leader_check.run(
        connection, _LAST_OUTCOME, deadline, route.leader_check.seconds_left(deadline)
    )
    if isinstance(outcome, errors.Refused):
        raise outcome
    return wire.Result(outcome.returned.scalar() or counts.last_insert_id, counts.rows_affected & ~marking.UNCHANGED)


def _without_last_comment(sql: str) -> str:
    """Strip trailing comments, because an unterminated one would swallow the mark."""
    if "--" not in sql and "/*" not in sql:
        return sql
    return sql[: tokens.split(sql)[-1].end]


def read_result(statement: Statement, marked: wire.Result) -> Result:
    """Decode the statement's result from the contents of its mark."""
    outcome: object = marked.last_insert_id
    if not isinstance(outcome, bytes):
        return Result.of(statement, marked)
    numbers, *texts = outcome.decode(errors="replace").split("\0")
    *values, rowid = map(int, numbers.split())
    names = tuple(texts[::2])
    rows = tuple(itertools.batched(values, len(names)))
    result = Result.of(statement, wire.Result(rowid, marked.rows_affected), Rows(names, rows))
    return result._with_types(tuple(texts[1::2])) if statement.wants_types else result
