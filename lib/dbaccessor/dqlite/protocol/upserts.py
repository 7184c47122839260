"""Distinguishes an upsert that inserted a row from one that only updated. No I/O.

After an update, the node reports the rowid of the transaction's previous insert. A new row in another table could have
the same rowid, so a query resets the value to 0 before the upsert. If other SQL might read the value, the query only
fetches it.
"""

from __future__ import annotations

import dataclasses

from dbaccessor.dqlite.protocol.calls import encode_query
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import counters
from dbaccessor.sql.statements import Statement


class PreviousRowid:
    """Tracks the previous insert's rowid on one connection."""

    def __init__(self) -> None:
        self._is_unread_by_schema = False  # Cached, because searching a large schema takes longer than the upsert.

    def forget_schema(self) -> None:
        """Call this when a transaction begins, and when it may have changed the schema."""
        self._is_unread_by_schema = False

    def query_before(self, upsert: Statement) -> bytes:
        """Return the query to send before the upsert, which clears or reads the previous rowid."""
        if counters.ROWID in upsert.called_counters:
            return encode_query(counters.READ_ROWID, ())
        return encode_query(counters.CLEAR_ROWID if self._is_unread_by_schema else counters.CLEAR_UNREAD_ROWID, ())

    def clear_if_stale(self, result: Result, previous_rowid: int | None) -> Result:
        """Return the upsert's result, with the rowid set to 0 if it is that of the previous insert.

        `previous_rowid` is the result of `query_before`: None if that query cleared the rowid, or 0 if there was none.
        """
        self._is_unread_by_schema |= previous_rowid is None
        is_stale = previous_rowid and result._rowid.value == previous_rowid
        return dataclasses.replace(result, last_insert_id=0) if is_stale else result
