"""The results of a node: what a statement changed, and the rows of a query.

A node sends rows in parts of one page (4 KiB) each. This module collects all parts in memory before it returns them.
"""

from __future__ import annotations

from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.dqlite import wire
from dbaccessor.dqlite.channel import Channel
from dbaccessor.dqlite.wire import Value

MAX_RESULT_BYTES = 64 << 20

# libdqlite 1.18.1 answers a query without columns with this failure message, although it has executed the query.
_NO_COLUMNS = "not an error"


@dataclass(frozen=True)
class Result:
    """What one statement changed.

    `last_insert_id` is the rowid of the last row that the statement inserted, None if it inserted no row. After an
    upsert (ON CONFLICT DO UPDATE), it is None too, because the row may have been updated: query the id instead.
    `rows_affected` does not count rows that triggers and foreign keys changed.
    """

    last_insert_id: int | None
    rows_affected: int


@dataclass(frozen=True)
class Rows:
    columns: tuple[str, ...]
    rows: tuple[tuple[Value, ...], ...]


async def read_rows(channel: Channel) -> Rows:
    """Return all rows of the query that was sent in the current `Channel.conversation`.

    Raises what `Channel.receive` and `expect` raise, and Refused if the result or its column names are too long.
    """
    channel.querying = True
    rows: list[tuple[Value, ...]] = []
    while True:
        answer = await channel.receive()
        if isinstance(answer, wire.Failure) and answer.message == _NO_COLUMNS:
            channel.querying = False
            return Rows((), ())
        channel.querying = isinstance(answer, wire.RowsPart) and not answer.done
        part = channel.expect(answer, wire.RowsPart, changes=False)
        rows += part.rows
        if part.done:
            return Rows(part.columns, tuple(rows))
        if not part.rows:
            # If the column names do not fit into a page, the node repeats this empty part for ever.
            channel.querying = False
            channel.close()
            raise errors.Refused("the names of the columns are too long: together they must fit 4 KiB")
        if channel.received > MAX_RESULT_BYTES:
            channel.close()
            raise errors.Refused(f"the result is larger than {MAX_RESULT_BYTES} bytes; ask for less at a time")
