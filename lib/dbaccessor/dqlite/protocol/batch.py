"""Sends many small writes in one round trip, for `client.aio.batch_writer` and `client.core.group_commit`."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import pipeline, wire
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result, Rows
from dbaccessor.dqlite.protocol.wire import RequestType

_BEGIN, _COMMIT, _ROLLBACK = (
    wire.encode(wire.Request(RequestType.EXEC_SQL, (0, sql))) for sql in (pipeline.LOCK_SQL, "COMMIT", "ROLLBACK")
)
# The node's function that fails while a deferred foreign key is violated. Otherwise a later statement could hide that.
CHECK_FUNCTION: Final = "ha_controller_check_deferred"
# If a statement has ended the transaction, the savepoint begins another, so the next statement cannot commit by itself.
_GUARD = wire.encode(wire.Request(RequestType.EXEC_SQL, (0, f"SAVEPOINT shared; SELECT 1 WHERE {CHECK_FUNCTION}()")))
VIOLATED: Final = "FOREIGN KEY constraint failed"


async def run_all(
    connection: BaseConnection, calls: Sequence[Call], seconds: float
) -> list[Result | errors.DbAccessorError]:
    """Run writes in the open transaction, and return each one's outcome. Roll back unless all are a Result.

    Raises Refused if the node is too old. Nothing is committed, except perhaps a statement whose outcome is Indefinite.
    """
    outcomes: list[Result | errors.DbAccessorError] = []
    guards: list[wire.Response] = []
    async with connection.conversation(False, seconds):
        connection.queries_behind = True
        connection.send(b"".join(call.request + _GUARD for call in calls))
        for call in calls:
            try:
                outcomes.append(await connection.read_result(call.statement))
            except errors.DbAccessorError as error:
                if not connection.usable:
                    raise
                outcomes.append(error)
            guards.append(await connection.receive())
        connection.queries_behind = False
    is_violated = False
    is_unguarded = False
    for at, guard in enumerate(guards):
        if is_unguarded and isinstance(outcomes[at], Result):
            outcomes[at] = errors.Indefinite("the statement may have run outside its transaction")
        if not isinstance(guard, wire.Failure):
            is_unguarded = False
        elif CHECK_FUNCTION in guard.message:
            raise errors.Refused(guard.message, code=guard.code)
        elif guard.message != VIOLATED:
            is_unguarded = True  # The guard's own failure may have ended the transaction.
            if isinstance(outcomes[at], Result):
                outcomes[at] = errors.NotReady(guard.message, code=guard.code)
        elif not is_violated and isinstance(outcomes[at], Result):  # The later guards report the same violation.
            outcomes[at] = errors.ConstraintFailed(VIOLATED)
            is_violated = True
    return outcomes


async def commit(
    connection: BaseConnection, write: str, ask: str, argument: str, deadline_seconds: float | None
) -> tuple[Result, Rows]:
    """Run BEGIN IMMEDIATE, `write`, `ask` and COMMIT in one round trip. Return the results of `write` and `ask`.

    Both statements get `argument` as their parameter. Raises NotReady, NotLeader or Refused if nothing was
    committed, Indefinite if the batch may have been committed.

    BEGIN and `write` are one request. The node stops a request at its first error, so `write` never runs without a
    transaction. libdqlite 1.18.1 refuses parameters in such a request, so with that version BEGIN is sent separately.
    """
    ask = await connection.vet_batch(write, ask, argument, deadline_seconds)
    following = wire.encode(wire.Request(RequestType.QUERY_SQL, (0, ask), (argument,))) + _COMMIT
    async with connection.conversation(True, deadline_seconds):
        if not connection.begins_apart:
            begun = wire.Request(RequestType.EXEC_SQL, (0, f"{pipeline.LOCK_SQL}; {write}"), (argument,))
            try:
                return await _execute(connection, wire.encode(begun) + following)
            except errors.Refused as error:
                if error.code != errors.RANGE or not connection.usable:
                    raise
        connection.send(_BEGIN)
        connection.expect(await connection.receive(), wire.Result, changes=False)
        after = wire.Request(RequestType.EXEC_SQL, (0, write), (argument,))
        committed = await _execute(connection, wire.encode(after) + following)
        connection.begins_apart = True
        return committed


async def _execute(connection: BaseConnection, requests: bytes) -> tuple[Result, Rows]:
    connection.send(requests)
    # The query `ask` is sent, and may run even after the deadline. `querying` makes the connection drain the answer
    # when it closes. Otherwise the node would keep the write lock for ever.
    connection.querying = True
    written = await connection.receive()
    if isinstance(written, wire.Failure):
        # `write` failed, so there is nothing to commit. Its error is the outcome. Skip the answers to `ask` and COMMIT.
        await _pass_over_the_rest(connection)
        connection.expect(written, wire.Result, changes=True)
    rows: Rows | errors.DbAccessorError
    try:
        rows = await connection.read_rows()
    except errors.DbAccessorError as error:
        rows = error
        if not connection.usable:
            raise errors.Indefinite(f"the batch may have been committed: {error}", code=error.code) from error
    ended = await connection.receive()
    if isinstance(ended, wire.Failure):
        if ended.code == errors.ERROR:
            # COMMIT found no transaction. If BEGIN was sent separately, `write` may have run in autocommit mode.
            connection.close()
            raise errors.Indefinite(f"the batch may have been committed: {ended.message}", code=ended.code)
        await _end_open(connection, ended)
    connection.expect(ended, wire.Result, changes=True)
    if isinstance(rows, errors.DbAccessorError):
        raise errors.Indefinite(f"the batch was committed, but its result did not arrive: {rows}") from rows
    result = connection.expect(written, wire.Result, changes=True)
    return Result(result.last_insert_id, result.rows_affected), rows


async def _pass_over_the_rest(connection: BaseConnection) -> None:
    """Read the responses to `ask` and COMMIT after `write` failed. Close the connection if they do not arrive."""
    try:
        with contextlib.suppress(errors.DbAccessorError):
            await connection.read_rows()
        if not connection.usable:
            return
        ended = await connection.receive()
    except (EOFError, OSError, wire.ProtocolError):
        connection.close()
        return
    # Two responses to COMMIT are expected: success, or "no transaction" if BEGIN failed. After any other response, a
    # transaction may still be open, so close the connection.
    if not isinstance(ended, wire.Result) and not (isinstance(ended, wire.Failure) and ended.code == errors.ERROR):
        connection.close()


async def _end_open(connection: BaseConnection, refusal: wire.Failure) -> None:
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
