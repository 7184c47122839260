"""Runs one write with many sets of values in two round trips, within an open transaction. No I/O.

The node runs each request even if an earlier one has failed. So the series runs within a savepoint, which takes all of
it back after a failure. The caller then runs the writes one by one, and stops at the one that fails.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call, encode
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import tokens
from dbaccessor.sql.statements import Statement

if TYPE_CHECKING:  # A job imports this module through the DB-API, and has no connection to a node.
    from dbaccessor.dqlite.protocol.base_connection import BaseConnection

# The node's answers to so many requests fit into the sockets' buffers, so neither side waits for the other to read.
MAX_CALLS: Final = 250
MAX_BYTES: Final = 1 << 20

_ROW: Final = "ha_controller_row"
# A failure may end the transaction, and a later write would then commit by itself. But the node stops a request at its
# first error, and this RELEASE fails without the transaction. Nothing follows the write, because the node reports the
# counts at the end of a request, and a full-text index changes them at each savepoint.
_GUARD: Final = f"RELEASE {_ROW}; SAVEPOINT {_ROW}"
_BEGIN: Final = f"SAVEPOINT ha_controller_series; SAVEPOINT {_ROW}"
_KEEP: Final = "RELEASE ha_controller_series"
_TAKE_BACK: Final = f"ROLLBACK TO ha_controller_series; {_KEEP}"


def fits(statement: Statement) -> bool:
    """Return whether the statement can run as a series. Under OR ROLLBACK, a row behind a failing one must not run."""
    return statement.counts_rows and not statement.returning and "rollback" not in statement.sql.lower()


async def run(connection: BaseConnection, calls: Sequence[Call], seconds: float) -> list[Result] | None:
    """Return the result of each call, or None if nothing was changed. The calls have one statement, which `fits`.

    Each call may take `seconds`. After any exception, the transaction must be rolled back.
    """
    statement = calls[0].statement
    found = tokens.split(statement.sql)
    guarded = f"{_GUARD}; {statement.sql[found[0].start : found[-1].end]}"
    requests = b"".join(_request(guarded, call.params) for call in calls)
    async with connection.conversation(False, seconds, is_statement=True):
        try:
            connection.send(_request(_BEGIN) + requests)
            connection.expect(await connection.receive(), wire.Result, changes=False)
            results, failure = await _read_results(connection, calls, seconds)
            connection.send(_request(_KEEP if failure is None else _TAKE_BACK))
            end = await connection.receive()
        except BaseException:
            connection.close()  # Answers may be pending.
            raise
        if isinstance(end, wire.Failure):  # A write has ended the transaction.
            connection.expect(failure or end, wire.Result, changes=False)
    return results if failure is None else None


async def _read_results(
    connection: BaseConnection, calls: Sequence[Call], seconds: float
) -> tuple[list[Result], wire.Failure | None]:
    """Return the results of the calls that have succeeded, and the last failure that is not the guard's."""
    results = []
    failure = None
    for call in calls:
        answer = await connection.receive()
        connection.note_progress(seconds)
        if not isinstance(answer, wire.Failure) or errors.spoils_connection(answer.code):
            results.append(Result.of(call.statement, connection.expect(answer, wire.Result, changes=False)))
        elif failure is None or _ROW not in answer.message:
            failure = answer
    return results, failure


def _request(sql: str, values: tuple[wire.Value, ...] = ()) -> bytes:
    return encode(wire.Request(wire.RequestType.EXEC_SQL, (0, sql), values))
