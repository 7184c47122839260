"""Runs many writes in two round trips, within an open transaction. No I/O.

The node runs each request even if an earlier one has failed. The series therefore runs in a savepoint, which is rolled
back after a failure. The caller then looks for the write that fails (`dbaccessor.client.core.batching`).
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call, encode, encode_query
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import counters
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.writes import Write

if TYPE_CHECKING:  # A job imports this module through the DB-API, and has no connection to a node.
    from dbaccessor.dqlite.protocol.base_connection import BaseConnection

# The responses to this many requests fit in the socket buffers, so neither side blocks waiting for the other to read.
MAX_REQUESTS: Final = 250
JOINED_REQUESTS: Final = 4
# What each joined write after the first adds to their shared timeout, at most.
JOINED_WRITE_SECONDS: Final = 1.0
# This much fits in the socket buffers. Sending more would wait for many writes, all within the timeout of one.
_MAX_JOINED_BYTES: Final = 128 << 10

_ROW: Final = "ha_controller_row"
# A failure may end the transaction, and a later write would then autocommit. But the node stops a request at its first
# error, and this RELEASE fails without the transaction. Nothing follows the write, because the node reports the counts
# at the end of a request, and a full-text index changes them at each savepoint.
_GUARD: Final = f"RELEASE {_ROW}; SAVEPOINT {_ROW}"
_BEGIN: Final = f"SAVEPOINT ha_controller_series; SAVEPOINT {_ROW}"
_KEEP: Final = "RELEASE ha_controller_series"
_TAKE_BACK: Final = f"ROLLBACK TO ha_controller_series; {_KEEP}"
# A rollback leaves `last_insert_rowid()` at a row that no longer exists.
_READ_ROWID: Final = encode_query(counters.READ_ROWID, ())
_RESTORE_ROWID: Final = f"SELECT 1 WHERE {counters.FUNCTION}(?)"
_READ_TOTAL: Final = encode_query("SELECT total_changes()", ())


class Joined(Call):
    """Similar writes in a single request, which costs the node a tenth of separate requests.

    The node only reports the last one's row count, so the sum is taken from `total_changes()`. That is correct only if
    the writes change no rows indirectly. Only `run` can send this call.
    """

    def __init__(self, writes: Sequence[Write]) -> None:
        self.writes = writes
        self.statement = writes[0].template.statement
        self.statements = [template.statement for template in {write.template for write in writes}]
        self.sql = ";".join([write.sql for write in writes])
        self.params = all_values(writes)
        # The first guard makes any full-text index write its pending rows before the total is read.
        guarded = _request(f"{_GUARD}; {self.sql}", self.params)
        self.request = b"".join((_request(_GUARD), _READ_TOTAL, guarded, _READ_TOTAL))

    def itemize(self, result: Result) -> list[tuple[Statement, Result]]:
        """Return results that leave the connection's counters as the writes' own results would."""
        if result._rowid.value == 0 and self.writes[0].template.form.inserts_one_row:
            return [
                (write.template.statement, Result(0, 1)) for write in self.writes
            ]  # Its meaning depends on the table.
        return [(self.statement, result)]


def call_of(write: Write) -> Call:
    return Call(write.template.statement, write.values, write.sql)


def all_values(writes: Sequence[Write]) -> tuple[wire.Value, ...]:
    return tuple(itertools.chain.from_iterable([write.values for write in writes]))


def take_fitting(calls: Iterable[Call]) -> list[Call]:
    """Return the leading calls that one series can send, which include the first."""
    fitting = []
    joined_bytes = 0
    for call in calls:
        fitting.append(call)
        joined_bytes += len(call.request) if isinstance(call, Joined) else 0
        if joined_bytes > _MAX_JOINED_BYTES:
            break
    return fitting


async def run(connection: BaseConnection, calls: Sequence[Call], seconds: float) -> list[Result]:
    """Return the result of each call, or no results if one has failed and nothing was changed.

    Each call may take `seconds`, and a joined one a little longer. After any exception, the transaction must be rolled
    back.
    """
    requests = b"".join(
        call.request if isinstance(call, Joined) else wire.with_sql_prefix(call.request, f"{_GUARD};") for call in calls
    )
    failures: list[wire.Failure] = []
    async with connection.conversation(seconds, changes=False, is_statement=True):
        try:
            connection.send(_request(_BEGIN) + _READ_ROWID + requests)
            connection.expect(await connection.receive(), wire.Result, changes=False)
            rowid = (await connection.read_rows()).scalar()
            results = await _read_results(connection, calls, seconds, failures)
            connection.send(_request(f"{_TAKE_BACK}; {_RESTORE_ROWID}", (rowid,)) if failures else _request(_KEEP))
            final_response = await connection.receive()
        except BaseException as error:
            connection.close()  # Responses may still be pending.
            if failures and connection.has_timed_out and isinstance(error, connection.failures):
                # One at a time, the write that has timed out would never have run.
                raise errors.from_failure(failures[0].code, failures[0].message, changes=False) from error
            raise
        if isinstance(final_response, wire.Failure):  # A write has ended the transaction.
            connection.expect(failures[-1] if failures else final_response, wire.Result, changes=False)
    return [] if failures else results


async def _read_results(
    connection: BaseConnection, calls: Sequence[Call], seconds: float, failures: list[wire.Failure]
) -> list[Result]:
    """Return the results of the calls that succeed. Append each failure to `failures`, except for the guard's."""
    results = []
    for call in calls:
        response = await (_read_joined(connection, call, seconds) if isinstance(call, Joined) else connection.receive())
        connection.note_progress(seconds)
        if not isinstance(response, wire.Failure) or errors.spoils_connection(response.code):
            results.append(Result.of(call.statement, connection.expect(response, wire.Result, changes=False)))
        elif not failures or _ROW not in response.message:
            failures.append(response)
    return results


async def _read_joined(connection: BaseConnection, call: Joined, seconds: float) -> wire.Response:
    """Return the first failure among the call's responses, or else one response for all its writes."""
    connection.note_progress(seconds + (len(call.writes) - 1) * min(seconds, JOINED_WRITE_SECONDS))
    connection.awaits_joined_writes = True  # An exception closes the connection, so it need not reset this.
    guard_response = await connection.receive()
    total_before = (await connection.read_rows()).scalar()
    response = await connection.receive()
    total_after = (await connection.read_rows()).scalar()
    connection.awaits_joined_writes = False
    if not isinstance(guard_response, wire.Result):
        return guard_response
    if not isinstance(response, wire.Result):
        return response
    return wire.Result(response.last_insert_id, total_after - total_before)


def _request(sql: str, values: tuple[wire.Value, ...] = ()) -> bytes:
    return encode(wire.Request(wire.RequestType.EXEC_SQL, (0, sql), values))
