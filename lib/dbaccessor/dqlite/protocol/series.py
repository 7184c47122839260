"""Runs many writes with one request: a statement with many rows of parameters, or a script. No I/O.

The engine runs one *step*, a row or a statement, at a time (engine/src/series.c). It stops at the first error, after
50 ms, and before a step that it leaves to an ordinary request. The transaction must already have the write lock.

The request has the body of EXEC_SQL. Its values are the number of rows (0 for a script), the caller's last rowid, and
then the rows' parameters or the script's `reserved` patterns. `wire.Steps` is the response.
"""

from __future__ import annotations

import dataclasses
import functools
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call, encode
from dbaccessor.dqlite.protocol.results import NO_ROWS, Result, Rowid, Rows
from dbaccessor.dqlite.protocol.wire import Value
from dbaccessor.dqlite.protocol.wire_connection import WireConnection
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.statements import Statement

# The engine starts no step after this long, so the last step has at least the rest of the request's timeout.
SLICE_SECONDS: Final = 0.05
# A series without steps, whose response only reports the state of the transaction.
EMPTY: Final = wire.Request(wire.RequestType.SERIES, (0, ""), (0, 0))
# This stands for a script's statements, which the client has not read. Any of them may insert rows.
_ANY_WRITE: Final = statements.read("INSERT INTO any_table SELECT 1")


@dataclass(frozen=True)
class SeriesResult(Result):
    """What the leading steps of a series have done. `last_insert_id` is None if they may have left it unchanged.

    - `counts` and `returned_counts`: how many rows each successful step has changed and returned
    - `error`: the error of the step after those. Only if it `ends_transaction` are the earlier steps undone.
    - `length`: how many characters of a script have run, including the statement that has failed
    """

    counts: tuple[int, ...] = ()
    returned_counts: tuple[int, ...] = ()
    declared_types: tuple[str, ...] = ()
    error: errors.Refused | None = None
    ends_transaction: bool = False
    length: int = 0

    @property
    def step_count(self) -> int:
        return len(self.counts) + (self.error is not None)


NOTHING: Final = SeriesResult(None, 0)


class Series(Call):
    """Writes that run in turn. Only `run` can send this call."""

    def leading(self, result: SeriesResult) -> Series:
        """Return the steps that have run with this result."""
        raise NotImplementedError

    def after(self, result: SeriesResult) -> Series | None:
        """Return the steps that remain after this result, if there are any."""
        raise NotImplementedError

    def first_call(self) -> tuple[Call, int]:
        """Return the first step as an ordinary call, and its `SeriesResult.length`. Raises Refused."""
        raise NotImplementedError

    def encode(self) -> bytes:
        return self.request


class Repeated(Series):
    """A statement that `counts_rows`, with a row of values for each step."""

    def __init__(self, statement: Statement, rows: Sequence[tuple[Value, ...]]) -> None:
        self.statement = statement
        self.sql = statement.sql
        self.rows = rows

    @functools.cached_property
    def request(self) -> bytes:  # type: ignore[override]
        values = (len(self.rows), 0, *itertools.chain.from_iterable(self.rows))
        return encode(wire.Request(wire.RequestType.SERIES, (0, self.sql), values))

    def leading(self, result: SeriesResult) -> Series:
        is_whole = result.step_count == len(self.rows)
        return self if is_whole else Repeated(self.statement, self.rows[: result.step_count])

    def after(self, result: SeriesResult) -> Series | None:
        rows = self.rows[result.step_count :]
        return Repeated(self.statement, rows) if rows else None

    def first_call(self) -> tuple[Call, int]:
        return Call(self.statement.with_rowid, self.rows[0]), 0


class Script(Series):
    """The beginning of a script, which may end anywhere. SQLite splits it, and runs its leading writes.

    `reserved` has LIKE patterns for tables and `functions()`. The engine stops before a statement that uses one.
    `rowid` is the caller's `last_insert_rowid()`, which the leader forgets at the end of each transaction.
    """

    def __init__(self, text: str, reserved: Sequence[str], rowid: Rowid | None) -> None:
        self.statement = _ANY_WRITE
        self.sql = text
        self._reserved = reserved
        self._rowid = rowid

    @functools.cached_property
    def request(self) -> bytes:  # type: ignore[override]
        return self.encode()

    def encode(self) -> bytes:
        """Encode the request anew, because a replay may have changed the rowid."""
        values = (0, 0 if self._rowid is None else self._rowid.value, *self._reserved)
        # The engine does not run a statement that reaches the end of the text, because that may have been cut short.
        return encode(wire.Request(wire.RequestType.SERIES, (0, f"{self.sql} "), values))

    def leading(self, result: SeriesResult) -> Series:
        return Script(self.sql[: result.length], (), self._rowid)

    def after(self, result: SeriesResult) -> Series | None:
        text = self.sql[result.length :]
        return Script(text, self._reserved, self._rowid) if text else None

    def first_call(self) -> tuple[Call, int]:
        sql, end = tokens.next_statement(self.sql)
        return Call(statements.read(sql).with_rowid, ()), end


async def run(connection: WireConnection, series: Series, seconds: float) -> SeriesResult:
    """Run the leading steps, each of which may take `seconds`. After an exception, roll the transaction back."""
    request = series.encode()
    async with connection.conversation(seconds + SLICE_SECONDS, changes=False, is_statement=True):
        connection.send(request)
        steps = connection.expect(await connection.receive(), wire.Steps, changes=False)
        error = None
        if steps.failure is not None:
            failure = connection.error_for(steps.failure, changes=False)
            if not (isinstance(failure, errors.Refused) and connection.usable):
                raise failure
            error = failure
    return SeriesResult(
        steps.last_rowid if any(steps.counts) else None,
        sum(steps.counts),
        Rows(steps.returned.columns, steps.returned.rows) if steps.returned.columns else NO_ROWS,
        steps.counts,
        steps.returned_counts,
        steps.declared_types,
        error,
        error is not None and not steps.is_in_transaction,
        len(series.sql.encode()[: steps.script_bytes].decode(errors="replace")),
        _indirect_changes=steps.total_changes - sum(steps.counts),
    )


def of_one(outcome: Result | errors.Refused, length: int) -> SeriesResult:
    """Convert the outcome of `Series.first_call`."""
    if isinstance(outcome, errors.Refused):
        return SeriesResult(None, 0, error=outcome, length=length)
    count = outcome.rows_affected
    returned_counts = (len(outcome.returned.rows),)
    return SeriesResult(outcome._rowid.value or None, count, outcome.returned, (count,), returned_counts, length=length)


def join(results: Sequence[SeriesResult]) -> SeriesResult:
    """Return the result that one request would have had for these consecutive parts of a series."""
    rowids = [result._rowid.value for result in results if result.rows_affected]
    columns = next((result.returned.columns for result in results if result.returned.columns), ())
    return dataclasses.replace(
        results[-1],
        last_insert_id=rowids[-1] if rowids else None,
        rows_affected=sum(result.rows_affected for result in results),
        returned=Rows(columns, tuple(row for result in results for row in result.returned.rows)),
        counts=tuple(count for result in results for count in result.counts),
        returned_counts=tuple(count for result in results for count in result.returned_counts),
    )
