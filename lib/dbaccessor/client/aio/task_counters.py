"""Lets a transaction read `last_insert_rowid()` and `changes()` only after it has set them.

SQLite keeps these counters for each connection. All tasks share the connections, so an earlier value is another task's.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result, Rowid
from dbaccessor.sql import counters, statements
from dbaccessor.sql.statements import Statement

# `statements.read` rejects our internal functions, so it parses a placeholder.
_SET_ROWID: Final = dataclasses.replace(statements.read("SELECT ?"), sql=counters.SET_ROWID)


class Counters:
    """One transaction's counters. A query outside a transaction has none, like a new object."""

    def __init__(self) -> None:
        self._inserted: Result | None = None  # The result of the last insert, if its rowid is known.
        self._is_rowid_cleared = False
        self._has_changes = False

    @property
    def rowid(self) -> Rowid | None:
        return None if self._inserted is None else self._inserted._rowid

    def check(self, statement: Statement) -> None:
        """Raise Refused if the statement reads a counter that this transaction has not set."""
        for counter in sorted(statement.called_counters):
            is_set = {
                counters.ROWID: self._inserted is not None,
                counters.CHANGES: self._has_changes,
                counters.TOTAL_CHANGES: statement.sql == counters.READ_POOLED_TOTAL,
            }[counter]
            if not is_set:
                raise errors.Refused(counters.describe_unavailable(counter, counters.UNSET_REASONS[counter]))

    def calls_before(self, statement: Statement) -> Iterator[Call]:
        """Yield the calls that must run before a checked statement. The node may reject them."""
        if counters.ROWID not in statement.called_counters:
            self._is_rowid_cleared |= statement.wants_own_rowid
        elif self._is_rowid_cleared and self._inserted is not None:
            yield Call(_SET_ROWID, (self._inserted.last_insert_id,))
            self._is_rowid_cleared = False

    def note(self, statement: Statement, result: Result) -> Result:
        """Record a result and return it for the caller, without a rowid if it is an upsert that only updated."""
        self._has_changes |= statement.counts_rows
        if statement.wants_rowid and not result._rowid.value:
            result._rowid.is_read = True  # A replay must not insert a row instead.
            return dataclasses.replace(result, last_insert_id=None)
        if statement.verb in ("INSERT", "REPLACE") and result.rows_affected:
            # The node reports 0 for row 0, but also for a table without rowids.
            self._inserted = result if result._rowid.value else None
        return result
