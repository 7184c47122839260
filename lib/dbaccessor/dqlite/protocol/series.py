"""Runs one write with many parameter sets in two round trips, within an open transaction. No I/O.

The node runs each request even if an earlier one has failed. The series therefore runs in a savepoint, which is rolled
back after a failure. The caller then runs the writes one by one, and stops at the one that fails.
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

# The responses to this many requests fit in the socket buffers, so neither side blocks waiting for the other to read.
MAX_CALLS: Final = 250
MAX_BYTES: Final = 1 << 20

_ROW: Final = "ha_controller_row"
# A failure may end the transaction, and a later write would then autocommit. But the node stops a request at its first
# error, and this RELEASE fails without the transaction. Nothing follows the write, because the node reports the counts
# at the end of a request, and a full-text index changes them at each savepoint.
_GUARD: Final = f"RELEASE {_ROW}; SAVEPOINT {_ROW}"
_BEGIN: Final = f"SAVEPOINT ha_controller_series; SAVEPOINT {_ROW}"
_KEEP: Final = "RELEASE ha_controller_series"
_TAKE_BACK: Final = f"ROLLBACK TO ha_controller_series; {_KEEP}"


def fits(statement: Statement) -> bool:
    """Return whether the statement can run as a series. With OR ROLLBACK, no row may run after a failed one."""
    return statement.counts_rows and not statement.returning and "rollback" not in statement.sql.lower()


async def run(connection: BaseConnection, calls: Sequence[Call], seconds: float) -> list[Result] | None:
    """Return the result of each call, or None if nothing was changed. All calls share a statement that `fits`.

    Each call may take `seconds`. After any exception, the transaction must be rolled back.
    """
    statement = calls[0].statement
    sql_tokens = tokens.split(statement.sql)
    guarded_sql = f"{_GUARD}; {statement.sql[sql_tokens[0].start : sql_tokens[-1].end]}"
    requests = b"".join(_request(guarded_sql, call.params) for call in calls)
    async with connection.conversation(seconds, changes=False, is_statement=True):
        try:
            connection.send(_request(_BEGIN) + requests)
            connection.expect(await connection.receive(), wire.Result, changes=False)
            results, failure = await _read_results(connection, calls, seconds)
            connection.send(_request(_KEEP if failure is None else _TAKE_BACK))
            final_response = await connection.receive()
        except BaseException:
            connection.close()  # Responses may still be pending.
            raise
        if isinstance(final_response, wire.Failure):  # A write has ended the transaction.
            connection.expect(failure or final_response, wire.Result, changes=False)
    return results if failure is None else None


async def _read_results(
    connection: BaseConnection, calls: Sequence[Call], seconds: float
) -> tuple[list[Result], wire.Failure | None]:
    """Return the results of the calls that have succeeded, and the last failure that is not the guard's."""
    results = []
    failure = None
    for call in calls:
        response = await connection.receive()
        connection.note_progress(seconds)
        if not isinstance(response, wire.Failure) or errors.spoils_connection(response.code):
            results.append(Result.of(call.statement, connection.expect(response, wire.Result, changes=False)))
        elif failure is None or _ROW not in response.message:
            failure = response
    return results, failure


def _request(sql: str, values: tuple[wire.Value, ...] = ()) -> bytes:
    return encode(wire.Request(wire.RequestType.EXEC_SQL, (0, sql), values))
