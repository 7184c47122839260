"""Sends a whole transaction of one write and one query in one round trip (`client.aio.batch_writer`).

The node runs every request that was sent, even after an earlier one has failed. `commit` therefore has to work out from
the responses which statements ran inside the transaction.
"""

from __future__ import annotations

import contextlib
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import pipeline, wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import encode
from dbaccessor.dqlite.protocol.results import INDIRECT_SHIFT, Result, Rows
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.sql import tokens


def _encode(sql: str) -> bytes:
    return wire.encode(wire.Request(RequestType.EXEC_SQL, (0, sql)))


# A failed write may keep some of its rows, for example after a trigger's RAISE(FAIL). But the node stops a request at
# its first error, so the savepoint then does not exist, and COMMIT is never reached.
AFTER_WRITE: Final = "; SAVEPOINT written"
BEFORE_COMMIT: Final = "RELEASE written; "
_ROLLBACK: Final = _encode("ROLLBACK")


async def commit(
    connection: BaseConnection, write: str, query: str, argument: str, deadline_seconds: float | None, mark_sql: str
) -> tuple[Result, Rows]:
    """Run BEGIN IMMEDIATE, `write`, `query` and COMMIT in one round trip. Return the results of `write` and `query`.

    Both statements get `argument` as their parameter. Any `mark_sql` runs just before COMMIT. Raises NotReady,
    NotLeader or Refused if nothing was committed, Indefinite if the batch may have been committed.

    BEGIN and `write` are one request. The node stops a request at its first error, so `write` never runs without a
    transaction.
    """
    end = tokens.split(write)[-1].end  # A trailing comment would swallow the savepoint.
    write_sql = f"{pipeline.LOCK_SQL}; {write[:end]}{AFTER_WRITE}"
    begin_and_write = wire.Request(RequestType.EXEC_SQL, (0, write_sql), (argument,))
    query_request = wire.Request(RequestType.QUERY_SQL, (0, query), (argument,))
    commit_sql = f"{mark_sql}; COMMIT" if mark_sql else "COMMIT"
    requests = encode(begin_and_write) + encode(query_request) + _encode(BEFORE_COMMIT + commit_sql)
    async with connection.conversation(deadline_seconds, changes=True):
        return await _write_query_and_commit(connection, requests)


async def _write_query_and_commit(connection: BaseConnection, requests: bytes) -> tuple[Result, Rows]:
    connection.send(requests)
    # The query may run even after the deadline. `querying` makes an error close the connection, which
    # releases the write lock.
    connection.querying = True

    response = await connection.receive()
    if isinstance(response, wire.Failure):
        # Nothing is committed, so the write's error is the outcome. `expect` raises it.
        await _skip_query_and_commit(connection)
        connection.expect(response, wire.Result, changes=True)

    rows = await _read_rows(connection)
    await _read_commit(connection)
    if isinstance(rows, errors.DbAccessorError):
        raise errors.Indefinite(f"the batch was committed, but its result did not arrive: {rows}") from rows
    counts = connection.expect(response, wire.Result, changes=True)
    return Result(counts.last_insert_id, counts.rows_affected % (1 << INDIRECT_SHIFT)), rows


async def _read_rows(connection: BaseConnection) -> Rows | errors.DbAccessorError:
    """Return the query's rows or its error. Raises Indefinite if the response to COMMIT can no longer be read."""
    try:
        return await connection.read_rows()
    except errors.DbAccessorError as error:
        if not connection.usable:
            raise errors.Indefinite(f"the batch may have been committed: {error}", code=error.code) from error
        return error


async def _read_commit(connection: BaseConnection) -> None:
    """Read the response to COMMIT. On failure, make sure that no transaction stays open, and raise the error."""
    response = await connection.receive()
    if isinstance(response, wire.Failure):
        if response.code == errors.ERROR:
            # The transaction has ended. The write has succeeded, so its outcome is unknown.
            connection.close()
            raise errors.Indefinite(f"the batch may have been committed: {response.message}", code=response.code)
        await _roll_back(connection, response)
    connection.expect(response, wire.Result, changes=True)


async def _skip_query_and_commit(connection: BaseConnection) -> None:
    """Read the two responses that follow a failed write, and roll back or close the connection."""
    try:
        with contextlib.suppress(errors.DbAccessorError):
            await connection.read_rows()
        if not connection.usable:
            return
        if _is_plain_error(await connection.receive()):  # The savepoint is missing.
            connection.send(_ROLLBACK)
            response = await connection.receive()
            if isinstance(response, wire.Result) or _is_plain_error(response):  # BEGIN may have failed.
                return
    except (EOFError, OSError, wire.ProtocolError):
        pass
    connection.close()


def _is_plain_error(response: wire.Response) -> bool:
    return isinstance(response, wire.Failure) and response.code == errors.ERROR


async def _roll_back(connection: BaseConnection, refusal: wire.Failure) -> None:
    """Roll back the transaction after a failed COMMIT. Close the connection unless the rollback certainly succeeded."""
    if refusal.code == errors.TOO_LARGE:
        return  # The node has rolled back already.
    if not errors.is_plain(refusal.code):
        connection.close()  # A checkpoint was in progress, or leadership was lost: the transaction may still be open.
        return
    # Here COMMIT has usually failed on a deferred constraint. Roll back and keep the connection, because
    # `dbaccessor.client.aio.batch_writer` will retry each half of the batch separately.
    connection.send(_ROLLBACK)
    with contextlib.suppress(EOFError, OSError, wire.ProtocolError):
        if isinstance(await connection.receive(), wire.Result):
            return
    connection.close()
