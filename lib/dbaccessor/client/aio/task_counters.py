"""Gives each task its own `last_insert_rowid()` and `changes()`, even though all tasks share a connection."""

from __future__ import annotations

import asyncio
import dataclasses
import weakref
from collections.abc import Iterator
from typing import Any, Final

from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import counters, statements
from dbaccessor.sql.statements import Statement

# `statements.read` rejects our internal functions and tables, so it parses a placeholder.
_SET_ROWID: Final = dataclasses.replace(statements.read("SELECT ?"), sql=counters.SET_ROWID)
_CLEAR_CHANGES: Final = dataclasses.replace(statements.read("DELETE FROM t"), sql=counters.CLEAR_CHANGES)


class Counters:
    """One transaction's counters. `inserted` is the result of the last insert, initially from an earlier call."""

    def __init__(self, inserted: Result | None = None) -> None:
        self.inserted = inserted
        self._earlier = inserted
        self._has_changes = False

    def calls_before(self, statement: Statement) -> Iterator[Call]:
        """Yield the calls that must run before the statement. The node may reject them."""
        if counters.ROWID in statement.called_counters and self._earlier is not None:
            yield Call(_SET_ROWID, (self._earlier.last_insert_id or 0,))
            self._earlier = None
        elif statement.wants_own_rowid and counters.ROWID not in statement.called_counters:
            self._earlier = self.inserted  # The node's rowid is cleared before this upsert.
        if counters.CHANGES in statement.called_counters and not self._has_changes:
            yield Call(_CLEAR_CHANGES, ())
            self._has_changes = True

    def note(self, statement: Statement, result: Result) -> Result:
        """Record a result and return it for the caller, without a rowid if it is an upsert that only updated."""
        self._has_changes |= statement.counts_rows
        if statement.wants_rowid and not result._rowid.value:
            result._rowid.is_read = True  # A replay must not insert a row instead.
            return dataclasses.replace(result, last_insert_id=None)
        if statement.verb in ("INSERT", "REPLACE") and result.rows_affected and result._rowid.value != 0:
            self.inserted = result
        return result


class TaskCounters:
    """Remembers each task's last committed insert into one database."""

    def __init__(self) -> None:
        self._inserted: weakref.WeakKeyDictionary[asyncio.Task[Any], Result] = weakref.WeakKeyDictionary()

    def begin(self) -> Counters:
        task = asyncio.current_task()
        return Counters(None if task is None else self._inserted.get(task))

    def keep(self, committed: Counters) -> None:
        if committed.inserted is not None and (task := asyncio.current_task()) is not None:
            self._inserted[task] = Result(committed.inserted.last_insert_id, 0)  # Without the rows of RETURNING.
