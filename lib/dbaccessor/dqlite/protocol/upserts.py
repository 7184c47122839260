"""Tells an upsert that has inserted a row from one that has only updated. No I/O.

After the latter, the node reports the rowid of the transaction's previous insert. A new row may have that same rowid in
another table, so a query before the upsert sets it to 0. If SQL may read it, the query only asks for it.
"""

from __future__ import annotations

import dataclasses

from dbaccessor.dqlite.protocol.calls import encode_query
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import counters
from dbaccessor.sql.statements import Statement


class EarlierRowid:
    """The state of one connection. `can_clear` is False on a node before 0.5.0."""

    def __init__(self) -> None:
        self.can_clear = False
        self._is_unread_by_schema = False  # Searching a large schema takes longer than the upsert.

    def forget_schema(self) -> None:
        """Call this when a transaction begins, and when it may have changed the schema."""
        self._is_unread_by_schema = False

    def query_before(self, upsert: Statement) -> bytes:
        if not self.can_clear or counters.ROWID in upsert.called_counters:
            return encode_query(counters.READ_ROWID, ())
        return encode_query(counters.CLEAR_ROWID if self._is_unread_by_schema else counters.CLEAR_UNREAD_ROWID, ())

    def correct(self, result: Result, answer: object) -> Result:
        """Return the upsert's result with the rowid 0, unless that is its own. `answer` is the value of the query."""
        self._is_unread_by_schema |= answer is None
        return dataclasses.replace(result, last_insert_id=0) if answer and result._rowid.value == answer else result
