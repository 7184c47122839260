"""The results of a node: what a statement changed, and the rows of a query, which come in parts of 4 KiB."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from dbaccessor import errors
from dbaccessor.dqlite import wire
from dbaccessor.dqlite.channel import Channel
from dbaccessor.dqlite.rows import Rows as Rows
from dbaccessor.dqlite.statements import Statement
from dbaccessor.dqlite.wire import Value

MAX_RESULT_BYTES = 64 << 20
NO_ROWS = Rows((), ())

# libdqlite 1.18.1 answers a query without columns with this failure message, although it has executed the query.
NO_COLUMNS = "not an error"


@dataclass(frozen=True)
class Result:
    """What one statement changed.

    `last_insert_id` is the rowid of the last row that the statement inserted, None if it inserted no row. After an
    upsert (ON CONFLICT DO UPDATE), it is None too, because the row may have been updated: query the id instead.
    `rows_affected` does not count rows that triggers and foreign keys changed. `returned` has the rows of RETURNING.
    """

    last_insert_id: int | None
    rows_affected: int
    returned: Rows = field(default=NO_ROWS, repr=False)

    @classmethod
    def of(cls, statement: Statement, answer: wire.Result, returned: Rows = NO_ROWS) -> Result:
        # The node repeats an earlier row count or insert id if this statement sets none. Discard such stale values.
        affected = answer.rows_affected if statement.counts_rows else 0
        return cls(answer.last_insert_id if statement.inserts and affected else None, affected, returned)


# Takes the rows of one part.
Sink = Callable[[tuple[tuple[Value, ...], ...]], None]


async def read_rows(channel: Channel, sink: Sink | None = None) -> Rows:
    """Return all rows of the query that was sent in the current `Channel.conversation`.

    With `sink`, pass the rows to it instead, however many they are. Raises what `Channel.receive` and `expect` raise,
    and Refused if the result or its column names are too long.
    """
    channel.querying = True
    rows: list[tuple[Value, ...]] = []
    while True:
        answer = await channel.receive()
        if isinstance(answer, wire.Failure) and answer.message == NO_COLUMNS:
            channel.querying = False
            return NO_ROWS
        channel.querying = isinstance(answer, wire.RowsPart) and not answer.done
        part = channel.expect(answer, wire.RowsPart, changes=False)
        (sink or rows.extend)(part.rows)
        if part.done:
            return Rows(part.columns, tuple(rows))
        if not part.rows:
            # If the column names do not fit into a page, the node repeats this empty part for ever.
            channel.querying = False
            channel.close()
            raise errors.Refused("the names of the columns are too long: together they must fit 4 KiB")
        if sink is None and channel.received > MAX_RESULT_BYTES:
            channel.close()
            raise errors.Refused(f"the result is larger than {MAX_RESULT_BYTES} bytes; ask for less, or stream it")
